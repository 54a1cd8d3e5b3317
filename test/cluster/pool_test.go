package cluster

import (
	"strings"
	"testing"
)

// The settings of a cluster's first node choose the pool from which all nodes get their addresses.
func TestPools(t *testing.T) {
	t.Parallel()
	w := found(t, "--cluster-pool-ipv4-cidr", "172.20.0.0/14", "--cluster-pool-ipv4-mask-size", "20")
	w.join("n2")
	list := w.Varve(w.nodes[0], "node", "list")
	for _, want := range []string{"172.20.0.0/20", "172.20.16.0/20", "fd00:10:244:1::/64"} {
		if !strings.Contains(list, want) {
			t.Errorf("no range %s in\n%s", want, list)
		}
	}
	w.equal()
}
