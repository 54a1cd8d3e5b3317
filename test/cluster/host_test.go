package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// Policies for nodes must decide which connections to and from a node can be opened. They must not close
// those that the cluster itself needs.
func TestPoliciesForNodes(t *testing.T) {
	t.Parallel()
	w := found(t, "--node-labels=role=edge")
	n1, n2 := w.nodes[0], w.join("n2")
	w.Echo(n1.NS, 80, n1.Addr)
	w.Echo(n2.NS, 80, n2.Addr)
	client := w.AddMachine("client")
	w.Echo(client.NS, 80, client.Addr)
	at := netip.AddrPortFrom(n1.Addr, 80)
	session, err := client.NS.DialTCP(t.Context(), at)
	w.Must(err)
	defer session.Close()
	w.Must(testns.RoundTrip(session, "before", 5*time.Second))

	out := w.policyForNodes("closed", `{"nodeSelector": {"matchLabels": {"role": "edge"}}, "ingress": [{"fromEntities": ["remote-node"]}], "egress": [{"toEntities": ["cluster"]}]}`)
	if !strings.Contains(out, "stays open on nodes: the node's DHCP client") {
		t.Errorf("policy apply does not say what stays open: %q", out)
	}
	w.Eventually("a client, which may not", func(context.Context) error { return closed(client.NS, n1.Addr) })
	w.Eventually("the way out, which is closed", func(context.Context) error { return closed(n1.NS, client.Addr) })
	if testns.RoundTrip(session, "a connection that exists", silence) == nil {
		t.Error("the open connection of a denied client still works")
	}
	w.speaks("another node, which may", n2.NS, n1.Addr)
	w.speaks("a node that is not selected", client.NS, n2.Addr)
	w.equal() // the cluster must still work
	w.apply(n2, "after-that")
	w.equal()

	w.policyForNodes("closed", fmt.Sprintf(`{"nodeSelector": {}, "ingress": [{"fromCIDR": ["%s/32"]}]}`, client.Addr))
	w.speaks("the client, which may now", client.NS, n1.Addr)
	w.speaks("the way out, which is open", n1.NS, client.Addr)
	w.Eventually("another node, which may not", func(context.Context) error { return refused(n2.NS, n1.Addr) })
	if err := n2.NS.Ping(n1.Addr, 5*time.Second); err != nil {
		t.Error("nodes do not find out whom they reach: ", err)
	}
	w.Varve(n1, "policy", "delete", "ccnp/closed")
	w.speaks("without a policy", n2.NS, n1.Addr)
}

// closed returns an error if an address accepts a connection, or answers a datagram or a ping.
func closed(from *testns.NS, addr netip.Addr) error {
	at := netip.AddrPortFrom(addr, 80)
	for kind, err := range map[string]error{"TCP": from.ExchangeTCP(at, silence), "UDP": from.ExchangeUDP(at, silence), "ping": from.Ping(addr, silence)} {
		if err == nil {
			return fmt.Errorf("%s answers %s by %s", addr, from.Name(), kind)
		}
	}
	return nil
}

func (w *testCluster) policyForNodes(name, spec string) string {
	w.Helper()
	text := fmt.Sprintf(`{"apiVersion": "cilium.io/v2", "kind": "CiliumClusterwideNetworkPolicy", "metadata": {"name": %q}, "spec": %s}`, name, spec)
	file := w.File(name+".json", text)
	return w.Varve(w.nodes[0], "policy", "apply", "--wait", file)
}
