package verdict_test

import (
	"testing"

	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// No policy of a node denies the probes of another cluster, which come from the gateways of its nodes.
func TestProbesOfAnotherCluster(t *testing.T) {
	t.Parallel()
	s := state(t)
	w := writer(t, s)
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name: "west", OwnName: "west", Authority: []byte("w"), Addresses: []string{"192.0.2.9:4747"}, Ranges: []string{"10.8.0.0/16"},
	}}})
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_ClusterChanged{ClusterChanged: &eventpb.ClusterChanged{
		Name: "west", Revision: 7, Chain: make([]byte, 32),
		Nodes: []*eventpb.RemoteNode{{Name: "w1", TunnelAddresses: [][]byte{{192, 0, 2, 9}}, EndpointCidrs: []string{"10.8.0.0/24"}}},
	}}})
	w.Admin(testevent.Policies(t, "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes}, "+
		"spec: {nodeSelector: {}, ingress: [{fromCIDR: [198.51.100.0/24]}]}}")...)
	for _, c := range []struct {
		from, port string
		want       bool
	}{{"10.8.0.1", "8/icmp", true}, {"10.8.0.1", "13/icmp", false}, {"10.8.0.1", "22/tcp", false}, {"10.8.0.5", "8/icmp", false}} {
		if got := ask(t, s.View(), c.from, "192.0.2.1", c.port).Ingress; got.Allowed != c.want {
			t.Errorf("%s from %s: %s", c.port, c.from, text(got))
		}
	}
}

// An address of a node's range that no endpoint has may belong to a new container, which a rule denies.
func TestUnknownContainerMightBeDenied(t *testing.T) {
	t.Parallel()
	s := state(t)
	w := writer(t, s)
	w.Node("far", testevent.Node("far", func(j *eventpb.NodeJoined) {
		j.Addresses, j.TunnelAddresses, j.EndpointCidrs = [][]byte{{192, 0, 2, 77}}, [][]byte{{192, 0, 2, 77}}, []string{"10.77.0.0/24"}
	}))
	w.Admin(testevent.Policies(t, "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes}, "+
		"spec: {nodeSelector: {}, ingress: [{fromEntities: [cluster]}], ingressDeny: [{fromEndpoints: [{matchLabels: {app: bad}}]}]}}")...)
	if got := ask(t, s.View(), "10.77.0.9", "192.0.2.1", "22/tcp").Ingress; !got.Allowed {
		t.Errorf("by the old rule: %s", text(got))
	}
	enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{ExactPeers: true}}
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
	if got := ask(t, s.View(), "10.77.0.9", "192.0.2.1", "22/tcp").Ingress; got.Allowed || got.Reason != verdict.UnknownClient {
		t.Errorf("by the corrected rule: %s", text(got))
	}
}

// With strict-host-firewall, the ports of the cluster are open only to its nodes, and to those of a connected cluster.
func TestPortsBetweenNodes(t *testing.T) {
	t.Parallel()
	s := state(t)
	w := writer(t, s)
	w.Node("far", testevent.Node("far", func(j *eventpb.NodeJoined) {
		j.Addresses, j.TunnelAddresses, j.EndpointCidrs = [][]byte{{192, 0, 2, 77}}, [][]byte{{192, 0, 2, 77}}, []string{"10.77.0.0/24"}
		j.PeerAddress = "192.0.2.77:4747"
	}))
	w.Admin(testevent.Policies(t, "{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes}, "+
		"spec: {nodeSelector: {}, ingressDeny: [{fromEntities: [all]}]}}")...)
	const member, stranger, other = "192.0.2.1", "198.51.100.5", "192.0.2.9"
	want := func(when, from string, allowed map[string]bool) {
		t.Helper()
		for port, want := range allowed {
			if got := ask(t, s.View(), from, "192.0.2.77", port).Ingress; got.Allowed != want {
				t.Errorf("%s: %s from %s: %s", when, port, from, text(got))
			}
		}
	}
	want("by the old rule", stranger, map[string]bool{"4747/tcp": true, "8472/udp": true, "67/udp": true})

	enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{StrictHostFirewall: true}}
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
	want("corrected", stranger, map[string]bool{"4747/tcp": false, "8472/udp": false, "67/udp": false, "68/udp": true})
	want("corrected", member, map[string]bool{"4747/tcp": true, "8472/udp": true, "22/tcp": false})

	w.Admin(&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
		Name: "west", OwnName: "west", Authority: []byte("w"), Addresses: []string{"west.example:4747"}, Ranges: []string{"10.8.0.0/16"},
	}}})
	want("before the other cluster's nodes are known", other, map[string]bool{"4747/tcp": false, "8472/udp": false})
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_ClusterChanged{ClusterChanged: &eventpb.ClusterChanged{
		Name: "west", Revision: 7, Chain: make([]byte, 32),
		Nodes: []*eventpb.RemoteNode{{Name: "w1", TunnelAddresses: [][]byte{{192, 0, 2, 9}}, EndpointCidrs: []string{"10.8.0.0/24"}}},
	}}})
	want("connected", other, map[string]bool{"4747/tcp": true, "8472/udp": true})
	want("connected", stranger, map[string]bool{"4747/tcp": false})
}
