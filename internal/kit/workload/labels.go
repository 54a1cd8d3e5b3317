package workload

import (
	"cmp"
	"strings"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// OfLabels returns a workload's own labels, without the derived ones of its identity. A workload of another
// cluster keeps the name of its cluster.
func OfLabels(labels policy.Labels, cluster string) suggest.Workload {
	w := suggest.Workload{Labels: map[string]string{}}
	for _, l := range labels {
		switch {
		case l.Source != policy.SourceK8s:
		case l.Key == policy.KeyNamespace:
			w.Namespace = l.Value
		case !strings.HasPrefix(l.Key, "io.cilium.k8s."), l.Key == policy.KeyCluster && l.Value != cmp.Or(cluster, policy.DefaultName):
			w.Labels[l.Key] = l.Value
		}
	}
	return w
}
