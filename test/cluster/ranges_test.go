package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"
)

// If all addresses of a node are in use, it must get another range. An operator can also add one. Containers
// with such addresses must be reachable from all nodes, and the node must keep its ranges after a restart.
func TestMoreAddresses(t *testing.T) {
	t.Parallel()
	// A /29 has 5 addresses for containers.
	w := found(t, "--cluster-pool-ipv4-mask-size", "29")
	n1, n2 := w.nodes[0], w.join("n2")
	remote := w.run(n2, "remote")
	var local []*container
	for i := range 6 {
		local = append(local, w.run(n1, fmt.Sprint("c", i)))
	}
	last := local[5]
	if got := last.addrs[0].String(); got != "10.244.0.18" {
		t.Errorf("the sixth container has %s, want the first address of the third range of the pool", got)
	}
	w.equal()
	w.speaks("another node to the new range", remote.NS, last.addrs...)
	w.speaks("the new range to another node", last.NS, remote.addrs...)
	w.speaks("the first range to the new one", local[0].NS, last.addrs...)
	w.speaks("the new range to the first", last.NS, local[0].addrs...)

	out := w.AddMachine("outside")
	w.Echo(out.NS, 80, out.Addr)
	w.speaks("the new range to the outside", last.NS, out.Addr)

	if text, err := n1.Varve(t.Context(), "node", "add-range", "n2", "10.244.0.16/29"); err == nil || !strings.Contains(text, "of node n1") {
		t.Errorf("a range of n1 for n2: %v, %s", err, text)
	}
	w.Varve(n2, "node", "add-range", "n1", "172.20.0.0/24")
	byHand := w.run(n1, "by-hand", "--address", "172.20.0.9")
	w.speaks("another node to the range by hand", remote.NS, byHand.addrs...)
	w.speaks("the range by hand to the outside", byHand.NS, out.Addr)

	n1.Agent.Kill()
	w.Restart(n1)
	w.speaks("after a new start", remote.NS, last.addrs[0], byHand.addrs[0])
	w.speaks("the outside after a new start", byHand.NS, out.Addr)
	w.Eventually("list of nodes", func(context.Context) error {
		if list := w.Varve(n2, "node", "list", "-o", "wide"); !strings.Contains(list, "10.244.0.0/29 fd00:10:244::/64 10.244.0.16/29 172.20.0.0/24") {
			return fmt.Errorf("no added ranges in\n%s", list)
		}
		return nil
	})
	if drift := w.Varve(n1, "status", "-o", "wide"); strings.Contains(drift, "range ") {
		t.Errorf("the host is not as it should be:\n%s", drift)
	}
}
