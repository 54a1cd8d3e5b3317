package projections

import (
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func TestDenyRulesAndBlocksMatchNodes(t *testing.T) {
	t.Parallel()
	cilium := func(rules string) string {
		return "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: a}, spec: {endpointSelector: {}, " + rules + "}}"
	}
	kubernetes := func(rules string) string {
		return "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}, spec: {podSelector: {}, " + rules + "}}"
	}
	denies := func(peer string) string { return cilium("egress: [{toEntities: [all]}], egressDeny: [" + peer + "]") }
	const group = "{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: lan}, spec: {externalCIDRs: [10.0.0.0/24]}}"
	for _, c := range []struct {
		manifest      string
		d             abi.Direction
		peer          string
		before, after bool
	}{
		{denies("{toCIDR: [10.0.0.0/24]}"), abi.Egress, "10.0.0.3:80", true, false},
		{denies("{toCIDR: [10.0.0.0/24]}"), abi.Egress, "10.96.0.9:443", true, false}, // the API server's Service
		{denies("{toCIDR: [10.0.0.0/24]}"), abi.Egress, "172.16.0.2:80", true, true},
		{denies("{toCIDR: ['fd00::/64']}"), abi.Egress, "[fd00::4]:80", true, false},
		{denies("{toCIDRSet: [{cidrGroupRef: lan}]}"), abi.Egress, "10.0.0.3:80", true, false},
		{denies("{toCIDRSet: [{cidr: 10.0.0.0/8, except: [10.0.0.3/32]}]}"), abi.Egress, "10.0.0.3:80", true, true},
		{cilium("ingress: [{fromEntities: [all]}], ingressDeny: [{fromCIDR: [10.0.0.3/32]}]"), abi.Ingress, "10.245.3.1:80", true, false},
		{cilium("egress: [{toCIDR: [0.0.0.0/0]}]"), abi.Egress, "10.0.0.3:80", false, false},
		{kubernetes("egress: [{to: [{ipBlock: {cidr: 10.0.0.0/24}}]}]"), abi.Egress, "10.0.0.3:80", false, true},
		{kubernetes("egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8}}]}]"), abi.Egress, proxyAddr + ":80", false, false},
		{kubernetes("ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/24}}]}]"), abi.Ingress, "10.0.0.2:80", false, true},
	} {
		h := withProxy(t)
		h.fact("four", testevent.Node("four", func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{{0xfd, 15: 4}} }))
		h.correctAPIServers()
		h.admin(testevent.Policies(t, group)[0])
		h.admin(testevent.Policies(t, c.manifest)[0])
		wantAllowed := func(when string, want bool) {
			if h.allows(1, c.d, c.peer) != want {
				t.Errorf("%s, %s, %s: want allowed=%t", c.manifest, c.peer, when, want)
			}
		}
		wantAllowed("before the correction", c.before)
		enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{CidrsOfNodes: true}}
		h.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
		h.apiServers(6443, []byte{10, 0, 0, 2})
		wantAllowed("with the correction", c.after)
		h.restart()
		wantAllowed("after a restart", c.after)
		h.admin(&eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: &eventpb.PolicyConfigured{CidrsAsInCilium: true}}})
		h.restart()
		wantAllowed("as in Cilium", c.before)
	}
}
