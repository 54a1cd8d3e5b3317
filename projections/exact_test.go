package projections

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func enableExactPeers() *eventpb.Event {
	enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{ExactPeers: true}}
	return &eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}}
}

func TestSelectorMatchesOnlyEndpoints(t *testing.T) {
	const pod, host, node, world = "10.0.0.3", "192.0.2.1", "192.0.2.2", "203.0.113.9"
	for expressions, want := range map[string][2][]string{ // by the old rule, and by the corrected one
		`{key: "reserved:host", operator: DoesNotExist}`:       {{pod, node, world}, {pod}},
		`{key: "reserved:init", operator: NotIn, values: [a]}`: {{pod, host, node, world}, {pod}},
		`{key: io.kubernetes.pod.namespace, operator: NotIn, values: [a]}, {key: io.cilium.k8s.policy.cluster, operator: NotIn, values: [b]}`: {
			{pod, host, node, world}, {pod},
		},
		`{key: "reserved:host", operator: Exists}`: {{host}, {host}},
	} {
		c := newCluster(t)
		c.addNode("one", false, host)
		c.addNode("two", false, node)
		web := c.addPod("one", "web", "10.0.0.2")
		c.addPod("two", "db", pod)
		c.apply(fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: web},
			spec: {endpointSelector: {}, egress: [{toEndpoints: [{matchExpressions: [%s]}]}]}}`, expressions))
		for i, on := range []bool{false, true} {
			c.exact.on = on
			tables := c.build()
			var got []string
			for _, a := range []string{pod, host, node, world} {
				if ask(t, tables, web, abi.Egress, tables.PeerOf(netip.MustParseAddr(a)), policy.ProtoTCP, 80).Verdict == abi.VerdictAllow {
					got = append(got, a)
				}
			}
			if fmt.Sprint(got) != fmt.Sprint(want[i]) {
				t.Errorf("%s, corrected %t: it matches %v, want %v", expressions, on, got, want[i])
			}
		}
	}
}

func TestLocalAddressesOfOtherNodes(t *testing.T) {
	c := newCluster(t)
	c.addNode("one", false, "192.0.2.1")
	c.addNode("three", false, "192.0.2.3")
	c.addNode("two", true, "192.0.2.2")
	c.exact = exactPeers{on: true, apiServers: []netip.Addr{netip.MustParseAddr("198.51.100.9")}}
	want := map[string]uint32{
		"198.51.100.1": abi.IdentityRemoteNode, "fe80::3": abi.IdentityRemoteNode, "169.254.169.254": abi.IdentityWorldIPv4,
		"192.0.2.1": abi.IdentityHost, "192.0.2.2": abi.IdentityKubeAPIServer, "198.51.100.9": abi.IdentityWorldIPv4,
	}
	for text := range want {
		c.nodes[1].LocalAddresses = append(c.nodes[1].LocalAddresses, netip.MustParseAddr(text))
	}
	tables := c.build()
	for text, identity := range want {
		if got := tables.PeerOf(netip.MustParseAddr(text)); got != uint64(identity) {
			t.Errorf("%s is peer %#x, want %d", text, got, identity)
		}
	}
}

func TestOwnerChangesOnlyWithTheEndpoint(t *testing.T) {
	c := newCluster(t)
	c.addNode("one", false)
	e := c.addPod("one", "web", "10.0.0.2")
	owner := func() uint32 {
		row, _ := c.build().IPCache.Get(PrefixFrom(alone(e.IPv4)))
		return row.Value.Flags
	}
	first, digest := owner(), c.build().IPCache.Digest()
	e.Created, e.ID = c.next(), 7 // as in a new epoch
	if got := owner(); got != first || got == 0 {
		t.Errorf("the flags are %#x, and were %#x", got, first)
	}
	e.Incarnation++
	if owner() == first || c.build().IPCache.Digest() != digest {
		t.Error("a new incarnation has the same flags, or they change the digest")
	}
}
