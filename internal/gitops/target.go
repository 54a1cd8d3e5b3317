package gitops

import "cmp"

// EachCluster is the [Target.Cluster] of an ApplicationSet with the generator clusters.
const EachCluster = "each cluster"

// Target says where a part is deployed.
type Target struct {
	// Deployed says that an object of Flux or Argo CD deploys the part.
	Deployed bool
	// Cluster is the name or URL of the destination, or [EachCluster]. It is "" for the cluster of the tool itself.
	Cluster string

	// Namespace is where the objects of a gap go unless they name another; "" if that is not known.
	Namespace string
	// Entry is the name that a kustomization has for a gap.
	Entry string
	// Release is the name of a chart's release. Rendered says that its output is among the parts too.
	Release  string
	Rendered bool
}

// targetOf completes the target of one of the build's parts.
func (b *build) targetOf(p Part) Target {
	t := p.Target
	t.Deployed = b.by != nil
	t.Cluster = b.cluster
	t.Namespace = cmp.Or(t.Namespace, b.namespace)
	return t
}

// fluxCluster names the other cluster to which a Kustomization deploys by its kubeconfig, or returns "".
func fluxCluster(it item) string {
	config := At(it.Node, "spec", "kubeConfig")
	name := cmp.Or(Text(config, "secretRef", "name"), Text(config, "configMapRef", "name"))
	if name == "" || it.Namespace == "" {
		return name
	}
	return it.Namespace + "/" + name
}
