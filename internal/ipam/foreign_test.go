//go:build linux

package ipam

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// locator has the pods that have an address in their status.
type locator struct {
	pods  []orchestrator.Pod
	err   error
	calls int
}

func (l *locator) add(name, node, address string) {
	ref := fsm.EndpointRef{Namespace: "default", Name: name}
	l.pods = append(l.pods, orchestrator.Pod{Ref: ref, UID: name, Node: node, Addresses: []netip.Addr{netip.MustParseAddr(address)}})
}

func (l *locator) LocatePods(_ context.Context, refs []fsm.EndpointRef, all bool) ([]orchestrator.Pod, error) {
	l.calls++
	return slices.DeleteFunc(slices.Clone(l.pods), func(p orchestrator.Pod) bool { return !all && !slices.Contains(refs, p.Ref) }), l.err
}

func TestPodsOfOtherNodesKeepTheirAddresses(t *testing.T) {
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	w.Node("n2", testevent.Node("n2"))
	var r remotePods
	source, now := new(locator), time.Unix(1, 0)
	want := func(after time.Duration, holders string) {
		t.Helper()
		now = now.Add(after)
		err := r.update(t.Context(), source, state.View(), fsm.EndpointRef{}, now)
		if got := fmt.Sprint(r.holders("n1")); got != holders || err != nil {
			t.Fatalf("got %s and error %v, want %s", got, err, holders)
		}
	}
	ref := func(name string) *eventpb.EndpointRef { return &eventpb.EndpointRef{Namespace: "default", Name: name} }

	source.err = errors.New("no answer")
	if err := r.update(t.Context(), source, state.View(), fsm.EndpointRef{}, now); err == nil {
		t.Fatal("a pod may start without an answer")
	}
	source.err = nil
	source.add("old", "n2", "10.9.0.2")
	source.add("rebooted", "n1", "10.9.0.3")
	want(0, "map[10.9.0.2:pod default/old]") // the log has no pods yet

	for _, name := range []string{"old", "pulling"} {
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: &eventpb.WorkloadSet{Ref: ref(name), Uid: name}}})
	}
	want(logLag, "map[10.9.0.2:pod default/old]")
	source.add("pulling", "n2", "10.9.0.4")
	want(askPodsEvery, "map[10.9.0.2:pod default/old 10.9.0.4:pod default/pulling]")

	w.Admin(&eventpb.Event{Payload: &eventpb.Event_WorkloadDeleted{WorkloadDeleted: &eventpb.WorkloadDeleted{Ref: ref("old"), Uid: "old"}}})
	want(askPodsEvery, "map[10.9.0.4:pod default/pulling]")
	w.Node("n2", testevent.Endpoint("n2", "pulling", 9, func(e *eventpb.EndpointCreated) { e.WorkloadUid = "pulling" }))
	want(askPodsEvery, "map[]")
	calls := source.calls
	want(askPodsEvery, "map[]")
	if source.calls != calls {
		t.Error("the orchestrator is still asked after the last pod of the other network")
	}
}

func TestPodWaitsForThoseOfAnotherNetwork(t *testing.T) {
	dir := t.TempDir()
	create := func(name string, age time.Duration) {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chtimes(file, time.Time{}, time.Now().Add(-age))); err != nil {
			t.Fatal(err)
		}
	}
	var s startingPods
	want := func(own, names string) {
		t.Helper()
		got, err := s.remaining(t.Context(), dir, own)
		if fmt.Sprint(got) != names || err != nil {
			t.Fatalf("%s waits for %v with error %v, want %s", own, got, err, names)
		}
	}
	create("first", 0)
	create("second", 0)
	create("foreign", 0)
	create("abandoned", connectTime)
	want("first", "[foreign second]")
	create("later", 0)
	want("second", "[foreign]")
	if err := os.Remove(filepath.Join(dir, "foreign")); err != nil {
		t.Fatal(err)
	}
	want("first", "[]")
}
