package owners

import (
	"crypto/ed25519"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/log/eventpb"
)

func on(node string) *eventpb.Backend {
	return &eventpb.Backend{Address: []byte{10, 0, node[0] - 'a', 9}, Node: node, Ready: true, Serving: true}
}

// usable checks on which nodes s1 has backends that get new connections.
func (s *sim) usable(want string) {
	s.Helper()
	got := ""
	for _, b := range s.View().BackendsOf(fsm.ServiceRef{Namespace: "default", Name: "s1"}) {
		if b.Usable() {
			got += b.Node
		}
	}
	if got != want {
		s.Fatalf("backends are usable on %q, want %q", got, want)
	}
}

// bgp lets all nodes announce external addresses.
func (s *sim) bgp() {
	m, err := servicespec.Parse("test", []byte(`
{apiVersion: cilium.io/v2, kind: CiliumBGPClusterConfig, metadata: {name: all},
 spec: {bgpInstances: [{name: i, localASN: 1, peers: [{name: p, peerAddress: 192.0.2.9, peerConfigRef: {name: c}}]}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPPeerConfig, metadata: {name: c},
 spec: {families: [{afi: ipv4, safi: unicast, advertisements: {}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPAdvertisement, metadata: {name: a},
 spec: {advertisements: [{advertisementType: Service, selector: {}, service: {addresses: [ExternalIP]}}]}}`))
	if err != nil {
		s.Fatal(err)
	}
	for _, set := range m.Edge {
		s.admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
	}
	s.pass(time.Second)
}

// speaker asks the leader for two seconds, as the speaker of a node does, and returns the last answer.
func (s *sim) speaker(node, signer string) string {
	var last speakerlink.Answer
	for range 4 {
		s.pass(time.Second / 2)
		var err error
		pass := ed25519.Sign(keyOf(signer), speakerlink.PassText("test", node))
		last, err = s.nodes[s.leads()].AnswerSpeaker(speakerlink.Query{
			Node: node, Pass: pass, Revision: uint64(s.reached(node)), NoSession: s.has("no session " + node),
		})
		if err != nil {
			return err.Error()
		}
	}
	return fmt.Sprint(last.Removed, last.Stale)
}

func TestBackendsOfADeadMachine(t *testing.T) {
	t.Parallel()
	for faults, want := range map[string]string{
		"dead d": "b", "dead b": "d", "stopped d,no backend answers": "bd",
		"frozen b,no backend answers": "bd", "cut a d,no backend answers": "bd",
		"hidden d,stopped d": "bd", "dead c": "bd",
	} {
		t.Run(faults, func(t *testing.T) {
			simulate(t, func(s *sim) {
				s.expose(1, vip(1), false) // no policy announces it
				s.backends(1, on("b"), on("d"))
				before := s.View().Revision()
				for fault := range strings.SplitSeq(faults, ",") {
					s.set(fault, true)
				}
				s.pass(4 * time.Second)
				s.usable(want)
				if events := int(s.View().Revision() - before); events != 2-len(want) {
					s.Errorf("%d events", events)
				}
				s.idle()
				for fault := range strings.SplitSeq(faults, ",") {
					s.set(fault, false)
				}
				s.pass(4 * time.Second)
				s.usable("bd")
				s.questions = 0
				if s.idle(); s.questions > 0 {
					s.Errorf("%d questions in an idle cluster", s.questions)
				}
			})
		})
	}
}

func TestMachineReturnsWithoutItsAgent(t *testing.T) {
	simulate(t, func(s *sim) {
		s.expose(1, vip(1), false)
		s.backends(1, on("b"), on("d"))
		s.set("dead d", true)
		s.pass(4 * time.Second)
		s.elect("b")
		s.idle()
		s.set("stopped d", true)
		s.set("no backend answers", true) // it has booted
		s.set("dead d", false)
		s.idle()
		s.usable("b")
		s.set("no backend answers", false)
		s.pass(3 * time.Second)
		s.usable("bd")
	})
}

func TestStoppedAgentKeepsAddressesUntilItsTablesAreWrong(t *testing.T) {
	t.Parallel()
	for _, faults := range []string{"stopped b", "frozen b", "stuck b", "stopped b,programs mute b", "stopped b,elect"} {
		t.Run(faults, func(t *testing.T) {
			simulate(t, func(s *sim) {
				s.announce(4)
				s.backends(2, on("c"))
				for fault := range strings.SplitSeq(faults, ",") {
					if s.set(fault, true); fault == "elect" {
						s.elect("c")
					}
				}
				s.backends(2, on("c"), on("d"))
				s.backends(3, on("a"))
				s.idle()
				s.backends(2, on("d"))
				s.pass(time.Second)
				s.row(vip(2), "a", "node b does not follow the log, and sends clients of default/s2 to 10.0.2.9:80, which gets none any more")
				s.idle()
			})
		})
	}
}

func TestAgentStopsBeforeItConfirms(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(1)
		s.pass(time.Second / 4) // between two questions
		s.set("stopped b", true)
		s.expose(2, vip(2), false)
		s.pass(time.Millisecond)
		s.set("stopped b", true) // its tables have the move
		s.idle()
		s.row(vip(2), "b", "the address is newly announced")
	})
}

func TestNodeThatOnlyTheLeaderCannotAskKeepsItsAddresses(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(4)
		s.set("cut a b", true)
		for _, node := range strings.Split("cdcdcd", "") {
			s.backends(2, on(node))
			s.pass(3 * time.Second)
		}
		s.row(vip(2), "b", "the address is newly announced")
	})
}

func TestOnlyVoterOwnsNothingThatOthersCould(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(4)
		s.set("only voter", true)
		s.idle() // a move would end connections
		s.admin(&eventpb.Event{
			Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: s.View().MissingCorrections()}},
		})
		s.pass(time.Second)
		s.row(vip(1), "b", "node a is the only voter, so nothing could move after its death")
		s.expose(5, vip(5), false)
		s.expose(6, vip(6), true)
		s.backends(6, on("a"))
		s.owns(1, 2, 2, 1)
		for _, node := range []string{"b", "c", "d"} {
			s.set("dead "+node, true)
		}
		s.pass(3 * time.Second)
		s.owns(6, 0, 0, 0)
	})
}

func TestOnlyVoterLosesItsCable(t *testing.T) {
	simulate(t, func(s *sim) {
		s.set("only voter", true)
		s.announce(3)
		s.backends(1, on("b"))
		before := s.View().Revision()
		for _, out := range []bool{true, false} {
			s.set("dead a", out)
			s.pass(time.Minute)
		}
		if events := s.View().Revision() - before; events > 0 {
			s.Errorf("%d events were appended", events)
		}
	})
}

func TestAllNodesAreExcluded(t *testing.T) {
	simulate(t, func(s *sim) {
		for node := range s.nodes {
			s.label(node, fitness.LabelExclude)
		}
		s.announce(4)
		s.owns(1, 1, 1, 1)
		s.label("c", "worker")
		s.pass(time.Second)
		s.owns(0, 0, 4, 0)
	})
}

func TestSpeakerOfAStoppedAgent(t *testing.T) {
	simulate(t, func(s *sim) {
		says := func(signer, want string) {
			if s.Helper(); s.speaker("d", signer) != want {
				s.Fatalf("the speaker hears %q, want %q", s.speaker("d", signer), want)
			}
		}
		s.expose(1, vip(1), false)
		s.expose(2, vip(2), false)
		s.backends(1, on("b"))
		s.bgp()
		s.set("stopped d", true)
		says("d", "false []")
		s.backends(1, on("c"))
		says("d", "false [203.0.0.1/32]")
		says("c", "no node of this cluster has signed the pass")
		for _, node := range []string{"a", "b", "c"} {
			s.set("no session "+node, true)
		}
		s.pass(5 * time.Second)
		says("d", "false []")
		s.set("no session b", false)
		says("d", "false [203.0.0.1/32]")
		s.set("stopped d", false)
		if s.pass(2 * time.Second); s.View().Condition("d").Revision != 0 {
			s.Errorf("the agent is back: %+v", s.View().Condition("d"))
		}
		s.idle()
		s.admin(&eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "d"}}})
		says("d", "true []")
	})
}

func TestHandOverWithdrawsRoutes(t *testing.T) {
	simulate(t, func(s *sim) {
		s.expose(1, vip(1), false)
		s.expose(2, vip(2), true)
		s.backends(2, on("c"))
		s.bgp()
		s.nodes["b"].Finish(s.Context())
		s.idle()
		if _, withdrawn, err := s.nodes["d"].Relieve(s.Context()); withdrawn != 1 || err != nil {
			s.Errorf("d has withdrawn %d: %v", withdrawn, err)
		}
		const want = "node c still announces 1 prefixes by BGP: no other node with a session can serve them"
		if _, withdrawn, err := s.nodes["c"].Relieve(s.Context()); withdrawn != 1 || fmt.Sprint(err) != want {
			s.Errorf("c has withdrawn %d: %v", withdrawn, err)
		}
		s.idle()
	})
}

func TestHandOverWaitsForLingeringRoutes(t *testing.T) {
	simulate(t, func(s *sim) {
		s.expose(1, vip(1), true)
		s.backends(1, on("b"), on("c"))
		s.bgp()
		for _, name := range []string{"c", "d"} { // the log gives d no route
			s.set("lingers "+name, true)
			time.AfterFunc(3*time.Second, func() { s.set("lingers "+name, false) })
			if _, _, err := s.nodes[name].Relieve(s.Context()); err != nil || s.has("lingers "+name) {
				s.Errorf("the hand-over of %s has ended before its routes: %v", name, err)
			}
		}
	})
}

func TestProgramsOfAStoppedAgentGo(t *testing.T) {
	simulate(t, func(s *sim) {
		s.announce(4)
		s.set("stopped b", true)
		s.idle()
		s.set("programs gone b", true)
		s.pass(5 * time.Second)
		s.row(vip(2), "a", "node b does not follow the log, and has no programs that answer in the clients' network")
		s.idle()
	})
}

func TestStaleNodeThatNobodyCanReplace(t *testing.T) {
	simulate(t, func(s *sim) {
		s.expose(1, vip(1), true)
		s.backends(1, on("b"))
		s.policy("")
		s.pass(time.Second)
		s.set("stopped b", true)
		s.backends(1, &eventpb.Backend{Address: []byte{10, 0, 1, 7}, Node: "b", Ready: true})
		s.pass(2 * time.Second)
		_, err := s.nodes["c"].Status(s.Context())
		if !strings.Contains(fmt.Sprint(err), "node b does not follow the log, and sends clients of default/s1 to 10.0.1.9:80") {
			s.Errorf("status: %v", err)
		}
		s.idle()
		s.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{
			ServiceDeleted: &eventpb.ServiceDeleted{Ref: &eventpb.ServiceRef{Namespace: "default", Name: "s1"}},
		}})
		s.pass(2 * time.Second)
		if found := s.View().Condition("b"); !found.StaleFor(vip(1)) || found.Wrong != "" {
			s.Errorf("after the service was deleted: %+v", found)
		}
		s.idle()
		s.set("stopped b", false)
		if s.pass(2 * time.Second); s.View().Condition("b").Revision != 0 {
			s.Errorf("the agent is back: %+v", s.View().Condition("b"))
		}
	})
}

func TestSessionOfAStoppedAgent(t *testing.T) {
	simulate(t, func(s *sim) {
		s.expose(1, vip(1), false)
		s.bgp()
		s.set("stopped d", true)
		for _, none := range []bool{false, true, false} {
			s.set("no session d", none)
			if s.speaker("d", "d"); s.View().Condition("d").NoSession != none {
				s.Errorf("the speaker has no session: %t; the log has %+v", none, s.View().Condition("d"))
			}
		}
		if s.pass(6 * time.Second); !s.View().Condition("d").NoSession {
			s.Error("a node without agent and speaker counts as one with a session")
		}
	})
}
