// Package testevent makes events for tests: nodes, endpoints and policies with usual values, which the test
// can change. A Writer applies them to a state without a log.
package testevent

import (
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Node returns the event for a node that joins.
func Node(name string, changes ...func(*eventpb.NodeJoined)) *eventpb.Event {
	n := &eventpb.NodeJoined{Name: name}
	for _, change := range changes {
		change(n)
	}
	return &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: n}}
}

// Endpoint returns the event for the new endpoint default/NAME on a node. It has the label app=NAME, the
// address 10.0.0.LAST, and a MAC address with the same last byte.
func Endpoint(node, name string, last byte, changes ...func(*eventpb.EndpointCreated)) *eventpb.Event {
	e := &eventpb.EndpointCreated{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Incarnation: 1, Node: node, Labels: map[string]string{"app": name},
		Addresses: [][]byte{{10, 0, 0, last}}, Mac: []byte{2, 0, 0, 0, 0, last},
	}
	for _, change := range changes {
		change(e)
	}
	return &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: e}}
}

// Policies returns the events for the policies in manifests.
func Policies(t testing.TB, manifests string) []*eventpb.Event {
	t.Helper()
	policies, _, err := policy.Parse("test", []byte(manifests), policy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	out := make([]*eventpb.Event, len(policies))
	for i, p := range policies {
		out[i] = &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: policy.StoredPolicy(p.Set)}}
	}
	return out
}

// Writer applies events to a state, in the name of a node or an administrator.
type Writer struct {
	T       interface{ Fatal(...any) } // *testing.T or *rapid.T
	Cluster string
	State   interface {
		Apply(event []byte) (log.Record, log.Result, error)
	}
}

// Try applies an event, and returns the result. The state may refuse it.
func (w Writer) Try(role eventpb.Role, node string, e *eventpb.Event) (log.Record, log.Result) {
	if e.Actor == nil {
		e.Actor = &eventpb.Actor{Role: role, Name: "test"}
	}
	e.Origin = &eventpb.Origin{Cluster: w.Cluster, Node: node}
	var err error
	if e.Stream, err = log.StreamOf(e); err != nil {
		w.T.Fatal(err)
	}
	b, err := log.Marshal(e)
	if err != nil {
		w.T.Fatal(e.Stream, ": ", err)
	}
	record, result, err := w.State.Apply(b)
	if err != nil {
		w.T.Fatal(e.Stream, ": ", err)
	}
	return record, result
}

// Node applies events in the name of a node. They must succeed.
func (w Writer) Node(node string, events ...*eventpb.Event) {
	w.Must(eventpb.Role_ROLE_NODE, node, events...)
}

// Admin applies events in the name of an administrator. They must succeed.
func (w Writer) Admin(events ...*eventpb.Event) { w.Must(eventpb.Role_ROLE_ADMIN, "", events...) }

// Must applies events with a role, at a node. They must succeed.
func (w Writer) Must(role eventpb.Role, node string, events ...*eventpb.Event) {
	for _, e := range events {
		if _, result := w.Try(role, node, e); result.Outcome != log.OutcomeApplied {
			w.T.Fatal(e.Stream, ": ", result)
		}
	}
}
