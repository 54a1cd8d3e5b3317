package kubernetes

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// fixedView is a log that never changes.
type fixedView struct {
	Log
	view fsm.View
}

func (l fixedView) View() fsm.View { return l.view }

// newEndpointWriter returns a writer for pods with endpoints. It has no API server, and knows of no objects.
func newEndpointWriter(t *testing.T, count int) *endpointWriter {
	t.Helper()
	s, state := newStation(t), fsm.New("test")
	events := testevent.Writer{T: t, Cluster: "test", State: state}
	events.Node("n1", testevent.Node("n1", func(n *eventpb.NodeJoined) { n.EndpointCidrs = []string{"10.0.0.0/16"} }))
	var list []any
	for i := range count {
		name := fmt.Sprint("p", i)
		p := pod(name, name, nil)
		p.Namespace = "default"
		list = append(list, p)
		events.Admin(&eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: workloadOf(p)}})
		events.Node("n1", testevent.Endpoint("n1", name, 2, func(e *eventpb.EndpointCreated) {
			e.WorkloadUid, e.Labels, e.Addresses = name, nil, [][]byte{{10, 0, byte(1 + i/256), byte(i)}}
		}))
	}
	s.Log = fixedView{view: state.View()}
	w := &endpointWriter{Follower: s.Follower, pods: s.sources[podsName], isolated: isolatedIdentities{}, writes: map[string]*endpointWrite{}}
	if err := errors.Join(w.pods.Replace(list, ""), w.store.Replace(nil, "")); err != nil {
		t.Fatal(err)
	}
	return w
}

func TestManyEndpointsAreWrittenInBatches(t *testing.T) {
	t.Parallel()
	w := newEndpointWriter(t, endpointBacklog+1)
	if due := w.compare(time.Now()); len(due) != endpointBatch {
		t.Errorf("%d writes in a round", len(due))
	}
	got := describe(*w.endpointFindings.Load())
	if got[keySummary] != "not up to date: ciliumendpoints" || !strings.Contains(got[keyFindings], "wait to be written") {
		t.Errorf("findings: %v", got)
	}
	if pause := w.round(t.Context()); pause != failedRetry || len(w.writes) != endpointFailures {
		t.Errorf("without an API server it makes %d requests, and waits %s", len(w.writes), pause)
	}
}

func TestAContestedEndpointIsWrittenRarely(t *testing.T) {
	t.Parallel()
	w := newEndpointWriter(t, 1)
	writes, now := 0, time.Now()
	for range 600 { // another program deletes the object after each write
		now = now.Add(time.Second)
		for name, x := range w.compare(now) {
			x.at, x.tries, x.successes, w.writes[name] = now, x.tries+1, x.successes+1, x
			writes++
		}
	}
	if found := fmt.Sprint(w.endpointFindings.Load()); writes < 15 || writes > 25 || !strings.Contains(found, "again and again") {
		t.Errorf("%d writes in ten minutes; findings: %s", writes, found)
	}
}

func TestATerminatingPodGetsNoNewEndpointObject(t *testing.T) {
	t.Parallel()
	w := newEndpointWriter(t, 1)
	w.pods.wanted("default/p0").ending = true
	if due := w.compare(time.Now()); len(due) != 0 {
		t.Errorf("writes: %v", due)
	}
}
