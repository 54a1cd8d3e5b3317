//go:build linux

package l2

import (
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log/eventpb"
)

func TestRemovedNodeIsSilencedAndSilencesNobody(t *testing.T) {
	simulate(t, func(n *testNode) {
		n.quiet = true
		n.policy(&eventpb.L2Policy{})
		stale := n.move("b", 0, 2)
		for _, name := range []string{"b", "c"} {
			n.log.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}})
		}
		n.move("", 0, 2)
		n.hear("b", abi.L2Message{Kind: abi.L2Hello, Revision: stale}, nil)
		claims := n.expect("to the removed node", moment, "1 claim")
		if len(claims) == 1 && le.Uint64(claims[0].payload) != tag(*n.secret("b"), claims[0].payload) {
			t.Error("it would not accept the claim")
		}
		if secrets := n.current().Secrets; len(secrets) > 0 {
			t.Errorf("the programs accept claims of %d removed nodes", len(secrets))
		}
		n.quiet = false
		n.expect("so that it is found again", 3*time.Second, "3 hello")
	})
}

func TestKernels(t *testing.T) {
	simulate(t, func(n *testNode) {
		n.policy(&eventpb.L2Policy{})
		revision := n.move("b", 0, 1)
		got := make(chan map[string]uint64)
		go func() { got <- n.part.Kernels(n.Context(), []string{"b", "c"}) }()
		n.expect("the question", 0, "1 hello")
		n.hear("b", abi.L2Message{Kind: abi.L2Hello, Revision: revision}, nil)
		if all := <-got; len(all) != 1 || all["b"] != revision {
			t.Errorf("%v, want b at %d", all, revision)
		}
	})
}

func TestAddressThatIsGoneIsClaimed(t *testing.T) {
	simulate(t, func(n *testNode) {
		n.policy(&eventpb.L2Policy{})
		stale := n.move("b", 0, 1)
		n.log.Admin(&eventpb.Event{
			Payload: &eventpb.Event_NodeAssessed{NodeAssessed: &eventpb.NodeAssessed{Name: "b", Stale: []string{"198.51.100.9/32"}}},
		})
		n.follow()
		n.hear("b", abi.L2Message{Kind: abi.L2Hello, Revision: stale}, nil)
		n.expect("to the stale node", time.Second, "1 claim, 1 hello")
	})
}
