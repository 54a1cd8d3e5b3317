package audit

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// tunnelled is twoPods, where the first address of node two is its gateway.
func tunnelled(t *testing.T, exact bool) *memory {
	m := twoPods(t)
	for _, j := range []*eventpb.NodeJoined{
		{Name: "one", Addresses: addressList([]string{"192.0.2.1"}), TunnelAddresses: addressList([]string{"192.0.2.1"})},
		{
			Name: "two", Addresses: addressList([]string{"10.1.0.1", "192.0.2.2"}),
			TunnelAddresses: addressList([]string{"192.0.2.2"}), EndpointCidrs: []string{"10.1.0.0/24"},
		},
	} {
		m.must(m.append(eventpb.Role_ROLE_NODE, j.Name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: j}}))
	}
	if exact {
		enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{ExactPeers: true}}
		m.must(m.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}}))
	}
	return m
}

const fromClient = "fromEndpoints: [{matchLabels: {app: client}}]"

func TestReplayAndReachAgreeOnWhoDialsANode(t *testing.T) {
	t.Parallel()
	for _, exact := range []bool{false, true} {
		for peer, allowed := range map[string]bool{"fromEntities: [remote-node]": !exact, fromClient: exact, "fromEntities: [cluster]": true} {
			m := tunnelled(t, exact)
			m.apply(forNodes("ingress: [{fromEntities: [all]}]"))
			want, result := "9100 denied", verdict.ResultPolicy
			if allowed {
				want, result = "", verdict.ResultAllowed
			}
			manifest := forNodes("ingress: [{" + peer + "}]")
			if got := findings(t, m, testRecordOf(m.flow(m.Newest(), clientAddr, "192.0.2.2", 9100, true)), manifest); got != want {
				t.Errorf("exact peers %t, %s: the replay finds %q, want %q", exact, peer, got, want)
			}
			m.apply(manifest)
			for _, to := range []string{"192.0.2.2", "node:two"} {
				expectAnswer(t, m, dialled(t, "shop/client "+to+" 9100"), result, "")
			}
		}
	}
}

// The address of a node also hides the clients that the node forwards.
func TestReplayOfAClientBehindANodesAddress(t *testing.T) {
	t.Parallel()
	m := tunnelled(t, true)
	client, _ := m.Log.View().Endpoint(fsm.EndpointRef{Namespace: "shop", Name: "client"})
	peers := map[uint32]string{
		abi.IdentityWorldIPv4: "fromEntities: [world]", abi.IdentityUnmanaged: "fromEntities: [unmanaged]",
		abi.IdentityRemoteNode: "fromEntities: [remote-node]", client.Identity: fromClient,
	}
	for identity := range peers {
		f := m.flow(m.Newest(), "192.0.2.1", serverAddr, 80, true)
		f.Direction, f.SrcIdentity = abi.Ingress, identity
		for allowed, peer := range peers {
			got := findings(t, m, testRecordOf(f), podPolicy("server", "server", "ingress: [{"+peer+"}]"))
			if (got == "") != (allowed == identity) || strings.Contains(got, "?") {
				t.Errorf("identity %d under %s: the replay finds %q", identity, peer, got)
			}
		}
	}
}
