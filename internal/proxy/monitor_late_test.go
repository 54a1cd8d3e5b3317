//go:build linux

package proxy

import (
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/proxy/l7"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

// The agent reads a packet, a request and a question of web after another endpoint has got its address.
func TestEventsOfADeletedEndpoint(t *testing.T) {
	t.Parallel()
	state := fsm.New("c")
	w := testevent.Writer{T: t, Cluster: "c", State: state}
	web := testevent.Endpoint("n", "web", 5)
	w.Node("n", testevent.Node("n"), web)
	then := state.View()
	deleted := &eventpb.EndpointDeleted{Ref: web.GetEndpointCreated().Ref, Incarnation: web.GetEndpointCreated().Incarnation}
	w.Node("n", &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}}, testevent.Endpoint("n", "later", 5))
	x := NewMonitor(MonitorConfig{
		Node:    "n",
		InForce: func() (fsm.View, *projections.Tables) { return state.View(), nil },
		Earlier: func(int64, netip.Addr, netip.Addr) (fsm.View, *projections.Tables, bool) { return then, nil, true },
	})
	var got []flows.Flow
	x.CountWith(func(_ *flows.ExplainedEvent, f flows.Flow) { got = append(got, f) })

	x.Publish(datapath.Event{
		Type: abi.EventNewFlow, SinceBoot: time.Second, Src: netip.MustParseAddr("10.0.0.5"), Dst: netip.MustParseAddr("192.0.2.1"),
	})
	r := requests{MonitorEvents: x}
	r.request(&l7.Entry{Time: time.Unix(1, 0), Client: "10.0.0.5:1000", Server: "192.0.2.1:80", Verdict: l7.VerdictAllowed})
	q := newQuestions(x)
	q.read(answeredLine("10.0.0.5", 1000, "a.io."))
	q.flush()

	if len(got) != 3 {
		t.Fatalf("%d flows, want 3", len(got))
	}
	for i, f := range got {
		if f.SrcName != "default/web" || f.FirstRevision != then.Revision() {
			t.Errorf("flow %d is from %q at revision %d, want default/web at %d", i, f.SrcName, f.FirstRevision, then.Revision())
		}
	}
}
