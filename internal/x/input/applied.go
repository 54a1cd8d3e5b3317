package input

import (
	"slices"
	"strings"
)

// IsApplied reports whether `varve apply` takes an object.
func IsApplied(o Object) bool {
	labelled := o.APIVersion == "v1" && (o.Kind == "Namespace" || o.Kind == "Node")
	if o.Class == Other {
		return labelled || isExport(o) || IsAssertion(o)
	}
	return o.Class == Policy || o.Class == Service
}

// HasNamespace reports whether an object that varve applies belongs to a namespace.
func HasNamespace(o Object) bool {
	namespacedPolicy := o.Class == Policy && !o.IsClusterWidePolicy()
	namespacedService := o.Class == Service && !strings.HasPrefix(o.Kind, "Cilium")
	return namespacedPolicy || namespacedService || isExport(o) || IsAssertion(o)
}

// IsAssertion reports whether an object is varve's Assertion, of any version.
func IsAssertion(o Object) bool { return o.Kind == "Assertion" && groupOf(o.APIVersion) == "varve.net" }

func isExport(o Object) bool {
	return o.Kind == "ServiceExport" && groupOf(o.APIVersion) == "multicluster.x-k8s.io"
}

// IsProtected reports whether an object asks Flux, Argo CD or Helm not to delete it when its manifest is gone.
func IsProtected(o Object) bool {
	value := func(section, key string) string {
		return strings.ToLower(scalar(Field(Field(Field(o.Node, "metadata"), section), key)))
	}
	const flux = "kustomize.toolkit.fluxcd.io/prune"
	argo := strings.Split(strings.ReplaceAll(value("annotations", "argocd.argoproj.io/sync-options"), " ", ""), ",")
	fromFlux := value("annotations", flux) == "disabled" || value("labels", flux) == "disabled"
	fromArgo := slices.Contains(argo, "prune=false") || slices.Contains(argo, "prune=confirm")
	fromHelm := strings.TrimSpace(value("annotations", "helm.sh/resource-policy")) == "keep"
	return fromFlux || fromArgo || fromHelm
}
