package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

var (
	web     = fsm.ServiceRef{Namespace: "default", Name: "web"}
	errDown = errors.New("down")
)

// simulation is a log and an orchestrator, seen from n1 with its pod client. The backends of web are on n2.
type simulation struct {
	*testing.T
	dir      string
	fallback *Fallback
	stop     func()

	mu             sync.Mutex
	state          *fsm.State
	log            testevent.Writer
	notes          map[log.Revision]log.Record
	logErr, apiErr error
	noFollower     bool
	onHosts, dead  bool // there is no orchestrator; the machine n2 is dead
	probes         int
	slice          *eventpb.BackendsChanged
	pods           map[netip.Addr]*eventpb.WorkloadSet
	watches, beats int
	projection     *projections.Projection
	inForce        fsm.View
}

func simulate(t *testing.T, test func(*simulation)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &simulation{T: t, dir: t.TempDir(), state: fsm.New("test"), notes: map[log.Revision]log.Record{}, slice: slice("web", 130)}
		w.log = testevent.Writer{T: t, Cluster: "test", State: w.state}
		w.log.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
			CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: w.state.View().MissingCorrections()},
		}})
		for i, cidr := range []string{"10.0.0.0/25", "10.0.0.128/26"} {
			name := fmt.Sprint("n", i+1)
			w.log.Node(name, testevent.Node(name, func(n *eventpb.NodeJoined) {
				n.Addresses = [][]byte{{192, 0, 2, byte(i + 1)}}
				n.TunnelAddresses = n.Addresses
				n.EndpointCidrs = []string{cidr}
			}))
		}
		pod := func(e *eventpb.EndpointCreated) { e.WorkloadUid = e.Ref.Name }
		w.log.Node("n1", testevent.Endpoint("n1", "client", 2, pod))
		w.log.Node("n2", testevent.Endpoint("n2", "web", 130, pod), testevent.Endpoint("n2", "db", 140, pod))
		w.log.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
			Ref: &eventpb.ServiceRef{Namespace: "default", Name: "web"}, Type: eventpb.ServiceType_CLUSTER_IP,
			ClusterIps: [][]byte{{10, 96, 0, 9}}, Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
		}}})
		w.commit(w.slice)
		w.start()
		defer func() { w.stop() }()
		test(w)
	})
}

// slice returns the list of web with one pod at 10.0.0.last.
func slice(pod string, last byte) *eventpb.BackendsChanged {
	return &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: "web-a"}, Service: "web", Replace: true,
		Ports:   &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 80}}},
		Changed: []*eventpb.Backend{{Address: []byte{10, 0, 0, last}, Ready: true, Serving: true, Node: "n2", Name: pod}},
	}
}

func (w *simulation) commit(list *eventpb.BackendsChanged) {
	w.log.Admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list}})
}

func locked[T any](w *simulation, get func() T) T {
	w.mu.Lock()
	defer w.mu.Unlock()
	return get()
}

func (w *simulation) view() fsm.View { return locked(w, w.state.View) }

func (w *simulation) start() {
	logger := slog.New(slog.DiscardHandler)
	w.projection = projections.New("n1")
	config := FallbackConfig{
		ShowsLife: func(context.Context, fsm.View, string, *fsm.Node, bool) bool {
			return locked(w, func() bool { w.probes++; return !w.dead })
		},
		Overlay: OpenOverlay(w.dir, "n1", w.view(), logger), Source: w, View: w.view, Resync: w.round, Append: w.append, Logger: logger,
		LogErr:      func() error { return locked(w, func() error { return w.logErr }) },
		Unconfirmed: func() error { return nil },
		Running: func(context.Context, string) (map[netip.Addr]*eventpb.WorkloadSet, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.pods, w.apiErr
		},
	}
	if w.onHosts {
		config.Source, config.Running = nil, nil
	}
	w.fallback = NewFallback(config)
	w.after(0, func() {})
	ctx, cancel := context.WithCancel(w.Context())
	done := make(chan error)
	go func() { done <- w.fallback.Run(ctx) }()
	w.stop = func() {
		cancel()
		if err := errors.Join(<-done, w.fallback.Overlay.Close()); err != nil {
			w.Error(err)
		}
	}
}

// round is one of the loop. Its incremental tables must equal those from scratch.
func (w *simulation) round(context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inForce = w.fallback.Overlay.On(w.state.View())
	got, _, err := w.projection.Update(w.inForce)
	want, buildErr := projections.Build(w.inForce, "n1")
	failed := err != nil || buildErr != nil
	if failed || got.Digest() != want.Digest() || w.inForce.Digest() != w.state.View().Digest() {
		w.Errorf("the tables or the state digest differ: %v, %v", err, buildErr)
	}
	return err
}

func (w *simulation) append(_ context.Context, e *eventpb.Event) (log.Result, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	record, result := w.log.Try(eventpb.Role_ROLE_NODE, "n1", e)
	w.notes[record.Revision] = record
	return result, nil
}

func (w *simulation) Record(_ context.Context, at log.Revision) (log.Record, error) {
	return locked(w, func() log.Record { return w.notes[at] }), nil
}

func (w *simulation) Heartbeat(context.Context) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.noFollower && w.apiErr == nil {
		w.beats++
	}
	return fmt.Sprint(w.beats), w.apiErr
}

func (w *simulation) WatchBackends(context.Context, func() fsm.View, func()) (func(fsm.View) ([]*eventpb.BackendsChanged, bool), func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watches++
	var seen *eventpb.BackendsChanged
	return func(view fsm.View) ([]*eventpb.BackendsChanged, bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.apiErr == nil {
			seen = w.slice
		}
		if seen == nil || view.BackendsDiff(seen) == nil {
			return nil, seen != nil
		}
		return []*eventpb.BackendsChanged{seen}, true
	}, func() {}
}

// after makes a change, and lets some seconds pass.
func (w *simulation) after(seconds int, change func()) {
	locked(w, func() bool { change(); return true })
	_ = w.round(w.Context())
	time.Sleep(time.Duration(seconds) * time.Second)
	synctest.Wait()
}

// ask answers for the client at a state.
func (w *simulation) ask(view fsm.View) *verdict.Answer {
	w.Helper()
	client, _ := view.Endpoint(fsm.EndpointRef{Namespace: "default", Name: "client"})
	q := verdict.Question{From: verdict.Party{Endpoint: client}, To: verdict.Party{Service: web}, Protocol: 6, Port: 80}
	a, err := verdict.Reach(view, verdict.Projected(view), q)
	if err != nil {
		w.Fatal(err)
	}
	return a
}

// reaches checks that the client gets to 10.0.0.last; 0: nowhere.
func (w *simulation) reaches(last byte) {
	w.Helper()
	var got byte
	a := w.ask(locked(w, func() fsm.View { return w.inForce }))
	if a.Allowed() {
		got = a.Service.Judged.Addr().As4()[3]
	}
	if got != last {
		w.Fatalf("the client reaches %d, want %d: %s", got, last, a.Result)
	}
}

// audit returns a function that gives the log's caveat for this moment.
func (w *simulation) audit() func() string {
	a, now := w.ask(w.view()), time.Now().UnixNano()
	return func() string { return fallbacknote.Caveat(w.Context(), w, w.view, a, now) }
}
