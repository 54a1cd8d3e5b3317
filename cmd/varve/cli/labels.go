package cli

import (
	"slices"
	"strings"
)

// labelShortener shortens, for people, the keys of labels that varve or Kubernetes adds to a workload's own labels.
// -o json has the full keys.
var labelShortener = strings.NewReplacer(
	"k8s:io.kubernetes.pod.namespace", "namespace",
	"k8s:io.cilium.k8s.namespace.labels.", "namespace-label:",
	"k8s:io.cilium.k8s.policy.serviceaccount", "serviceaccount",
	"k8s:io.cilium.k8s.policy.cluster", "cluster",
)

// defaultLabels are derived labels that most workloads have. They are shown only if they have another value.
var defaultLabels = []string{"serviceaccount=default", "cluster=default"}

// nameLabel is never shown, since it repeats the namespace.
const nameLabel = "namespace-label:kubernetes.io/metadata.name="

// securityLabels returns an identity's labels for people: first the workload's own, then the derived ones
// without the usual.
func securityLabels(labels []string) string {
	var own, other []string
	for _, l := range labels {
		short := labelShortener.Replace(l)
		switch {
		case slices.Contains(defaultLabels, short), strings.HasPrefix(short, nameLabel):
		case short != l:
			other = append(other, short)
		default:
			own = append(own, l)
		}
	}
	return orDash(strings.Join(append(own, other...), " "))
}
