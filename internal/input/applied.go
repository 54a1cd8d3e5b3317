package input

import (
	"slices"
	"strings"
)

// IsApplied reports whether `varve apply` takes an object.
func IsApplied(o Object) bool {
	labelled := o.APIVersion == "v1" && (o.Kind == "Namespace" || o.Kind == "Node")
	return o.Class == Policy || o.Class == Service || o.Class == Other && (labelled || isExport(o))
}

// HasNamespace reports whether an object that varve applies belongs to a namespace.
func HasNamespace(o Object) bool {
	return o.Class == Policy && !o.IsClusterWidePolicy() || o.Class == Service && !strings.HasPrefix(o.Kind, "Cilium") || isExport(o)
}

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
	return value("annotations", flux) == "disabled" || value("labels", flux) == "disabled" ||
		slices.Contains(argo, "prune=false") || slices.Contains(argo, "prune=confirm") ||
		strings.TrimSpace(value("annotations", "helm.sh/resource-policy")) == "keep"
}
