package placement

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

var nodeNames = []string{"a", "b", "c"}

// anyEvent returns an event that may concern a survey, and the node that reports it; "" for an admin.
func anyEvent(t *rapid.T) (string, *eventpb.Event) {
	node, n := rapid.SampledFrom(nodeNames).Draw(t, "node"), rapid.ByteRange(1, 3).Draw(t, "service")
	bit := func() bool { return rapid.Bool().Draw(t, "bit") }
	vip := []byte{203, 0, 113, rapid.ByteRange(1, 3).Draw(t, "address")}
	ref, e := &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprint("s", n)}, new(eventpb.Event)
	switch rapid.IntRange(0, 11).Draw(t, "kind") {
	case 0:
		return node, testevent.Node(node, func(j *eventpb.NodeJoined) {
			if bit() {
				j.Addresses = [][]byte{vip}
			}
		})
	case 1:
		e.Payload = &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: node}}
	case 2:
		key := rapid.SampledFrom([]string{"edge", "other", fitness.LabelExclude}).Draw(t, "label")
		e.Payload = &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: node, Labels: map[string]string{key: ""}}}
	case 3:
		found := &eventpb.NodeAssessed{Name: node, Dead: bit(), Leaving: bit()}
		if bit() {
			found.Stale = []string{"203.0.113.1/32"}
		}
		e.Payload = &eventpb.Event_NodeAssessed{NodeAssessed: found}
	case 4:
		p := &eventpb.L2Policy{ExternalIps: true}
		if bit() {
			p.NodeSelector = &eventpb.Selector{Requirements: []*eventpb.Requirement{{Key: "edge", Operator: eventpb.Requirement_EXISTS}}}
		}
		e.Payload = &eventpb.Event_EdgeSet{
			EdgeSet: &eventpb.EdgeSet{Ref: &eventpb.EdgeRef{Kind: eventpb.EdgeKind_L2_POLICY, Name: fmt.Sprint("p", n%2)}, L2Policy: p},
		}
	case 5:
		e.Payload = &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: ref}}
	case 6:
		moved := &eventpb.AddressesMoved{Moves: []*eventpb.AddressMove{{Node: node, Addresses: [][]byte{vip}}}}
		e.Payload = &eventpb.Event_AddressesMoved{AddressesMoved: moved}
	case 7, 8:
		e.Payload = &eventpb.Event_BackendsChanged{BackendsChanged: &eventpb.BackendsChanged{
			Ref: &eventpb.BackendsRef{Namespace: "default", Name: ref.Name}, Service: ref.Name, Replace: true,
			Ports:   &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 80}}},
			Changed: []*eventpb.Backend{{Address: []byte{10, 0, 0, n}, Ready: bit(), Serving: true, Terminating: bit(), Node: node}},
		}}
	default:
		e.Payload = &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
			Ref: ref, Type: eventpb.ServiceType_CLUSTER_IP, ExternalLocal: bit(), ClusterIps: [][]byte{{10, 96, 0, n}}, ExternalIps: [][]byte{vip},
			Ports: []*eventpb.ServicePort{{Protocol: 6, Port: uint32(n)}},
		}}
	}
	return "", e
}

func describe(s *Survey) (text string) {
	for _, a := range s.Addresses {
		a.offer = nil
		text += fmt.Sprintf("%+v\n", a)
	}
	return text
}

func offered(s *Survey) (text string) {
	for _, name := range nodeNames {
		text += fmt.Sprint(name, s.Offers(name))
	}
	return text
}

func TestFollowingEqualsASurveyFromScratch(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		state := fsm.New("test")
		w := testevent.Writer{T: t, Cluster: "test", State: state}
		for _, name := range nodeNames {
			w.Node(name, testevent.Node(name, func(*eventpb.NodeJoined) {}))
		}
		var followed Survey
		var unable Unable
		for range 80 {
			if node, e := anyEvent(t); node == "" {
				w.Try(eventpb.Role_ROLE_ADMIN, "", e)
			} else {
				w.Try(eventpb.Role_ROLE_NODE, node, e)
			}
			switch rapid.IntRange(0, 9).Draw(t, "then") {
			case 0, 1, 2:
				continue
			case 3:
				unable = Unable{rapid.SampledFrom(nodeNames).Draw(t, "unable"): {"p0": "no link"}}
				followed.Know(unable, "a")
			}
			var fresh Survey
			if unable != nil {
				fresh.Know(unable, "a")
			}
			before := describe(&followed)
			changed, _ := followed.Follow(state.View())
			fresh.Follow(state.View())
			got, want := describe(&followed), describe(&fresh)
			if got != want || offered(&followed) != offered(&fresh) {
				t.Fatalf("followed:\n%s%s\nfrom scratch:\n%s%s", got, offered(&followed), want, offered(&fresh))
			}
			if got != before && !changed {
				t.Fatal("a change was not reported")
			}
		}
	})
}
