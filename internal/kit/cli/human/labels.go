package human

import (
	"slices"
	"strings"
)

// LabelShortener shortens, for people, the keys of labels that varve or Kubernetes adds to a workload's own labels.
// -o json has the full keys.
var LabelShortener = strings.NewReplacer(
	"k8s:io.kubernetes.pod.namespace", "namespace",
	"k8s:io.cilium.k8s.namespace.labels.", "namespace-label:",
	"k8s:io.cilium.k8s.policy.serviceaccount", "serviceaccount",
	"k8s:io.cilium.k8s.policy.cluster", "cluster",
)

// defaultLabels are derived labels that most workloads have. They are shown only if they have another value.
var defaultLabels = []string{"serviceaccount=default", "cluster=default"}

// nameLabel is never shown, since it repeats the namespace.
const nameLabel = "namespace-label:kubernetes.io/metadata.name="

// SecurityLabels returns an identity's labels for people: first the workload's own, then the derived ones
// without the usual.
func SecurityLabels(labels []string) string {
	var own, other []string
	for _, l := range labels {
		short := LabelShortener.Replace(l)
		switch {
		case slices.Contains(defaultLabels, short), strings.HasPrefix(short, nameLabel):
		case short != l:
			other = append(other, short)
		default:
			own = append(own, l)
		}
	}
	return OrDash(strings.Join(append(own, other...), " "))
}
