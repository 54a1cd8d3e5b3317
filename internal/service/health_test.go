package service

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

var healthWeb = fsm.ServiceRef{Namespace: "default", Name: "web"}

// twoBackends returns a log with a service that has two backends on node n1: 10.0.0.1 and
// 10.0.0.2, port 8080.
func twoBackends(t *testing.T) *memlog.Log {
	l := memlog.New(t, "test")
	l.Node("n1", testevent.Node("n1"))
	l.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: "web"}, Type: eventpb.ServiceType_LOAD_BALANCER,
		Ports:       []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
		HealthCheck: &eventpb.HealthCheck{IntervalMs: 1000, UnhealthyThreshold: 3},
	}}})
	changed := &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: "web-1"}, Service: "web",
		Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 8080}}},
	}
	for _, a := range []string{"10.0.0.1", "10.0.0.2"} {
		changed.Changed = append(changed.Changed, &eventpb.Backend{Address: netip.MustParseAddr(a).AsSlice(), Ready: true, Serving: true, Node: "n1"})
	}
	l.Admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: changed}})
	return l
}

func TestCheckerReportsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := twoBackends(t)
		var mu sync.Mutex
		dead, events := map[string]bool{}, 0
		set := func(a string, is bool) {
			mu.Lock()
			defer mu.Unlock()
			dead[a] = is
		}
		c := HealthChecker{
			Node: "n1", Log: l, Logger: slog.New(slog.DiscardHandler),
			Append: func(_ context.Context, e *eventpb.Event) error {
				events++
				l.Node("n1", e)
				return nil
			},
			Probe: func(_ context.Context, target HealthTarget) error {
				mu.Lock()
				defer mu.Unlock()
				if dead[target.Addr.String()] {
					return errors.New("dead")
				}
				return nil
			},
		}
		ctx, end := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { c.Run(ctx) })
		for _, step := range []struct {
			dead   bool
			after  time.Duration
			usable int
			events int
		}{
			{false, 10 * time.Second, 2, 0},        // all answer: no event
			{true, 1500 * time.Millisecond, 2, 0},  // a single failure does not count
			{true, 5 * time.Second, 1, 1},          // a change is reported only once
			{false, 1500 * time.Millisecond, 2, 2}, // one answer is enough
		} {
			set("10.0.0.1:8080", step.dead)
			time.Sleep(step.after)
			synctest.Wait()
			if n := LocalBackends(l.View(), healthWeb, "n1"); n != step.usable || events != step.events {
				t.Errorf("dead %t for %s: %d usable after %d events, want %d after %d", step.dead, step.after, n, events, step.usable, step.events)
			}
		}
		end()
		running.Wait()
	})
}

// If a node is missing, the leader checks its backends until the node is back.
func TestCheckerReplacesMissingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := twoBackends(t)
		l.Node("n2", testevent.Node("n2"))
		var missing atomic.Bool
		var probed atomic.Int64
		c := HealthChecker{
			Node: "n2", Log: l, Logger: slog.New(slog.DiscardHandler),
			Append: func(_ context.Context, e *eventpb.Event) error {
				l.Node("n2", e)
				return nil
			},
			Probe: func(_ context.Context, target HealthTarget) error {
				if probed.Add(1); target.Addr.Addr() == netip.MustParseAddr("10.0.0.1") {
					return errors.New("dead")
				}
				return nil
			},
			Missing: func() (nodes, _ []string) {
				if missing.Load() {
					nodes = []string{"n1"}
				}
				return nodes, nil
			},
		}
		ctx, end := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { c.Run(ctx) })
		time.Sleep(time.Minute)
		if probed.Load() > 0 {
			t.Error("it checks backends of a node that is not missing")
		}
		missing.Store(true)
		time.Sleep(2 * time.Second)
		if n := LocalBackends(l.View(), healthWeb, "n1"); n != 1 {
			t.Errorf("%d backends of a missing node are usable after 2 s, want 1", n)
		}
		missing.Store(false)
		time.Sleep(2 * time.Second)
		before := probed.Load()
		if time.Sleep(time.Minute); probed.Load() > before {
			t.Error("it continues after the node is back")
		}
		end()
		running.Wait()
	})
}

func TestAsk(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Host != "shop.example":
			w.WriteHeader(http.StatusNotFound)
		case r.URL.Path == "/moved":
			http.Redirect(w, r, "/broken", http.StatusFound)
		case r.URL.Path != "/ok":
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	at := netip.MustParseAddrPort(s.Listener.Addr().String())
	for path, want := range map[string]string{"": "", "/ok": "", "/moved": "", "/broken": "503"} {
		err := HealthProbe(t.Context(), HealthTarget{Addr: at, check: check{path: path, host: "shop.example"}})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", path, err, want)
		}
	}
	s.Close()
	if err := HealthProbe(t.Context(), HealthTarget{Addr: at}); err == nil {
		t.Error("nobody listens, but the backend counts as healthy")
	}
}

func TestPortAnswersAsKubeProxyDoes(t *testing.T) {
	l := twoBackends(t)
	p := HealthPorts{Node: "n1", Log: l, Healthy: func() bool { return true }}
	for _, c := range []struct {
		node, body string
		status     int
	}{
		{"n1", `{"service":{"namespace":"default","name":"web"},"localEndpoints":2,"serviceProxyHealthy":true}`, 200},
		{"n2", `{"service":{"namespace":"default","name":"web"},"localEndpoints":0,"serviceProxyHealthy":true}`, 503},
	} {
		p.Node = c.node
		w := httptest.NewRecorder()
		p.handler(healthWeb).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/healthz", nil))
		if w.Code != c.status || strings.TrimSpace(w.Body.String()) != c.body {
			t.Errorf("%s: %d %s", c.node, w.Code, w.Body)
		}
	}
}
