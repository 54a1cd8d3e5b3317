package owners

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/l2/placement"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestWithoutPolicyNobodyIsAsked(t *testing.T) {
	simulate(t, func(s *sim) {
		s.expose(1, vip(1), false)
		s.idle()
		if line, err := s.nodes["a"].Status(s.Context()); s.questions > 0 || line != "" || err != nil {
			s.Errorf("%d questions; status %q, %v", s.questions, line, err)
		}
	})
}

func TestMachineDiesAndReturns(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(1000)
		s.owns(250, 250, 250, 250)
		s.idle()
		before := s.View().Revision()
		s.set("dead d", true)
		s.pass(time.Second)
		s.owns(334, 333, 333, 0)
		s.row(vip(4), "a", "node d does not answer")
		if events := s.View().Revision() - before; events != 1 {
			s.Errorf("%d events, want 1", events)
		}
		s.idle()
		s.set("dead d", false)
		s.idle()
		s.owns(334, 333, 333, 0)
		plan, err := s.nodes["a"].PlanSpread()
		fillsD := err == nil && len(plan.Moves) == 250 && plan.Moves[0].To == "d"
		if !fillsD || log.Revision(plan.StreamRevision) != s.View().Revision() {
			s.Errorf("the plan has %d moves after revision %d: %v", len(plan.GetMoves()), plan.GetStreamRevision(), err)
		}
	})
}

func TestLeaderDies(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(4)
		s.set("dead a", true)
		s.elect("")
		s.idle()
		s.elect("b")
		s.pass(time.Second)
		s.owns(0, 2, 1, 1)
	})
}

func TestWhatIsNoDeath(t *testing.T) {
	t.Parallel()
	for _, faults := range []string{"stopped b", "frozen d", "stuck c", "cut a b", "cut a d,cut b d", "cut a b,cut a c,cut a d"} {
		t.Run(faults, func(t *testing.T) {
			simulate(t, func(s *sim) {
				s.announce(8)
				for fault := range strings.SplitSeq(faults, ",") {
					s.set(fault, true)
				}
				s.idle()
				s.owns(2, 2, 2, 2)
			})
		})
	}
}

func TestStartingAgentKeepsItsAddresses(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(4)
		s.set("starting b", true)
		s.elect("c") // it knows nothing of b
		s.idle()
	})
}

func TestNewOwnerNeedsAnAgent(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"stopped b", "frozen b", "stuck b"} {
		t.Run(fault, func(t *testing.T) {
			simulate(t, func(s *sim) {
				s.announce(1)
				s.set(fault, true) // the leader does not know yet
				s.expose(2, vip(2), false)
				s.pass(5 * time.Second)
				s.row(vip(2), "c", "node b does not follow the log, and has not taken the address over")
				s.expose(3, vip(3), false)
				s.pass(time.Second)
				s.owns(1, 0, 1, 1)
			})
		})
	}
}

func TestCandidates(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(1)
		step := func(node, reason string) { s.Helper(); s.pass(time.Second); s.row(vip(1), node, reason); s.idle() }
		step("a", "the address is newly announced")
		s.label("a", fitness.LabelExclude)
		step("b", "node a has the label "+fitness.LabelExclude)
		s.label("b", "node.kubernetes.io/unschedulable")
		step("c", "node b is cordoned")
		s.set("no link c", true)
		step("d", "node c cannot announce: eth1 is down")
		s.admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "d"}}})
		step("b", "node d was removed")
		s.set("dead b", true)
		step("a", "node b does not answer") // an excluded node is better than none
		s.set("no link a", true)
		step("", "node a cannot announce: eth1 is down; no node that may announce it has a running agent that follows the log")
		line, _ := s.nodes["c"].Status(s.Context())
		if !strings.HasPrefix(line, "this node owns 0 of 1 addresses; 1 without an owner, such as 203.0.0.1: node a") {
			s.Errorf("status: %s", line)
		}
		s.policy("nodeSelector: {matchLabels: {rack: x}}")
		step("", "the nodeSelector of L2 policy lan selects no node")
		s.set("no link c", false)
		s.policy("")
		step("c", "a node can announce it now")
		s.admin(&eventpb.Event{Payload: &eventpb.Event_EdgeDeleted{
			EdgeDeleted: &eventpb.EdgeDeleted{Ref: &eventpb.EdgeRef{Kind: eventpb.EdgeKind_L2_POLICY, Name: "lan"}},
		}})
		s.set("dead b", false)
		step("", "no L2 policy announces it")
		s.questions = 0
		s.idle()
		if all, _, _ := s.nodes["a"].Count(); all > 0 || s.questions > 0 {
			s.Errorf("without a policy: %d addresses, %d questions", all, s.questions)
		}
	})
}

func TestAddressOfANodeGetsNoOwner(t *testing.T) {
	simulate(t, func(s *sim) {
		s.expose(1, netip.MustParseAddr("198.51.100.2"), false)
		s.policy("")
		s.idle()
	})
}

func TestLocalPolicy(t *testing.T) {
	simulate(t, func(s *sim) {
		ready := func(node string) *eventpb.Backend {
			return &eventpb.Backend{Address: []byte{10, 0, node[0] - 'a', 9}, Node: node, Ready: true, Serving: true}
		}
		draining := func(node string) *eventpb.Backend {
			b := ready(node)
			b.Ready, b.Terminating = false, true
			return b
		}
		const of1 = " ready backend of default/s1, whose traffic policy is Local"
		s.expose(1, vip(1), true)
		s.policy("")
		s.backends(1, &eventpb.Backend{Address: netip.MustParseAddr("fd00::1").AsSlice(), Node: "a", Ready: true})
		s.row(vip(1), "", "no selected node can serve it: node a has no"+of1)
		s.backends(1, &eventpb.Backend{Address: []byte{10, 0, 2, 9}, Ready: true}) // it names no node
		s.row(vip(1), "c", "a node can announce it now")
		s.backends(1, draining("b"))
		s.row(vip(1), "b", "node c has no"+of1)
		s.backends(1, draining("b"), ready("c"), ready("d"))
		s.row(vip(1), "c", "node b has only terminating backends of default/s1")
		s.expose(2, vip(1), true) // it shares the address, and has no backend yet
		s.pass(time.Second)
		s.owns(0, 0, 1, 0)
		s.backends(2, ready("a"), ready("d"))
		s.owns(0, 0, 0, 1)
		s.backends(2, ready("a")) // nobody has both, so the first service counts
		s.owns(0, 0, 0, 1)
		s.idle()
	})
}

func TestFinish(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, node, faults string
		leader             string
		want               []int
	}{
		{"worker", "d", "", "a", []int{2, 1, 1, 0}},
		{"leader", "a", "", "a", []int{0, 2, 1, 1}},
		{"restart", "b", "restarts b", "a", []int{1, 1, 1, 1}},
		{"no successor", "a", "stopped b,stopped c,stopped d", "a", []int{1, 1, 1, 1}},
		{"no quorum", "b", "", "", []int{1, 1, 1, 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(s *sim) {
				s.announce(4)
				for fault := range strings.SplitSeq(c.faults, ",") {
					s.set(fault, true)
				}
				s.elect(c.leader)
				s.pass(5 * time.Second)
				began := time.Now()
				s.nodes[c.node].Finish(s.Context())
				s.owns(c.want...)
				if took := time.Since(began); took > time.Second/2 || (c.leader == "" && took > 0) {
					s.Errorf("it took %s of simulated time", took)
				}
				s.idle()
			})
		})
	}
}

func TestHandOverWaitsForAnOwnerThatActs(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(1)
		s.set("stuck b", true)
		if moved, _, err := s.nodes["a"].Relieve(s.Context()); moved != 1 || err != nil {
			s.Errorf("%d moved: %v", moved, err)
		}
		s.owns(0, 0, 1, 0)
	})
}

func TestEventsStaySmall(t *testing.T) {
	t.Parallel()
	moves := make([]placement.Move, 20000)
	for i := range moves {
		moves[i] = placement.Move{Addr: netip.IPv6Loopback(), Reason: fmt.Sprintf("%0500d", i)}
	}
	if e, taken := pack(moves); taken == 0 || taken != len(e.Moves) || proto.Size(e) > log.MaxEventBytes/2 {
		t.Errorf("%d moves in %d bytes", taken, proto.Size(e))
	}
}

func TestRestartJob(t *testing.T) {
	t.Parallel()
	for jobs, want := range map[string]bool{
		"": false,
		"71 varve-agent.service restart running\n":                               true,
		"71 varve-agent.service stop running\n72 sshd.service restart waiting\n": false,
	} {
		if got := hasRestartJob("0::/system.slice/varve-agent.service\n", jobs); got != want {
			t.Errorf("%q: %t", jobs, got)
		}
	}
}
