package login

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/kit/orchestrator"
)

// fakeCluster has the namespaces n0, n1, ..., where nI was created at the time I.
type fakeCluster struct {
	namespaces int
	latency    time.Duration

	mu             sync.Mutex
	requests       map[string]string // the user, by the request's name
	grants         map[string]bool   // "USER RESOURCE NAMESPACE"
	down           bool
	takes, reviews int
}

var errDown = errors.New("the API server is down")

func (c *fakeCluster) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *fakeCluster) Take(_ context.Context, name string) (orchestrator.User, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.takes++
	user, ok := c.requests[name]
	if !ok {
		return orchestrator.User{}, ErrNoRequest
	}
	delete(c.requests, name)
	return orchestrator.User{Name: user}, nil
}

func (c *fakeCluster) MayGet(_ context.Context, u orchestrator.User, resource, namespace string) (bool, error) {
	time.Sleep(c.latency)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reviews++
	if c.down {
		return false, errDown
	}
	return c.grants[u.Name+" "+resource+" "+namespace], nil
}

func (c *fakeCluster) Namespaces(context.Context) (map[string]int64, error) {
	all := map[string]int64{}
	for i := range c.namespaces {
		all[fmt.Sprint("n", i)] = int64(i)
	}
	return all, nil
}

// fixture is a server with its cluster, and the transport to it.
type fixture struct {
	*fakeCluster
	t      *testing.T
	server *Server
}

func newFixture(t *testing.T, namespaces int, grants ...string) *fixture {
	c := &fakeCluster{namespaces: namespaces, requests: map[string]string{}, grants: map[string]bool{}}
	for _, g := range grants {
		c.grants[g] = true
	}
	return &fixture{fakeCluster: c, t: t, server: NewServer(c)}
}

func (f *fixture) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	f.server.Handler().ServeHTTP(w, r)
	return w.Result(), nil
}

func (f *fixture) client(user string, named ...string) *Client {
	prove := func(_ context.Context, name string) error {
		f.change(func() { f.requests[name] = user })
		return nil
	}
	return &Client{Transport: f, Prove: prove, Namespaces: named, Warn: func(string) {}}
}

func (f *fixture) start(c *Client) *Client {
	f.t.Helper()
	if err := c.Start(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(c.Close)
	return c
}

func (f *fixture) wantSees(c *Client, want string) {
	f.t.Helper()
	got := "everything"
	rights, err := f.server.Lookup(http.Header{"Authorization": {"Bearer " + c.secret}})()
	if err != nil {
		got = "nothing"
	} else if rights.Limit != nil {
		got = fmt.Sprint(rights.Limit.All, rights.Limit.SinceNS)
	}
	if got != want {
		f.t.Errorf("the user sees %s, want %s", got, want)
	}
}

func TestRBACGivesTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 3, "anna flows n1", "anna flows n2", "anna log n0", "ops flows ", "audit log ")
		f.wantSees(f.start(f.client("anna")), "false map[n1:1 n2:2]")
		f.wantSees(f.start(f.client("ops")), "true map[]")
		f.wantSees(f.start(f.client("audit")), "everything")
		stranger := f.client("eve")
		if err := stranger.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "varve-view") {
			t.Errorf("a user without rights gets %v, want the remedy", err)
		}
		f.wantSees(stranger, "nothing")
	})
}

func TestRightsEndWithinAMinute(t *testing.T) {
	for name, end := range map[string]func(*fixture, *Client){
		"the binding is removed": func(f *fixture, _ *Client) { f.change(func() { clear(f.grants) }) },
		"the API server is down": func(f *fixture, _ *Client) { f.change(func() { f.down = true }) },
		"the client stops":       func(_ *fixture, c *Client) { c.stop() },
		"the client logs out":    func(_ *fixture, c *Client) { c.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, 2, "anna flows n1")
				c := f.start(f.client("anna"))
				time.Sleep(10*renewAfter + time.Second)
				f.wantSees(c, "false map[n1:1]")
				end(f, c)
				time.Sleep(58 * time.Second)
				f.wantSees(c, "nothing")
			})
		})
	}
}

func TestOnlyItsSecretFinishesALoginInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 2, "anna flows n1")
		own, other := digest{1}, digest{2}
		name := f.server.name(0, own)
		f.requests[name] = "anna"
		finish := func(id digest, name string, want error) {
			t.Helper()
			if _, err := f.server.finish(t.Context(), id, finishRequest{Name: name}); !errors.Is(err, want) {
				t.Errorf("finish: %v, want %v", err, want)
			}
		}
		finish(other, name, errName)
		finish(own, strings.Replace(name, "-0-", "-9-", 1), errName)
		finish(own, NewServer(f).name(0, own), errName)
		time.Sleep(Lifetime - time.Second)
		finish(own, name, nil)
		finish(own, name, ErrNoRequest)
		time.Sleep(time.Second)
		if late := f.server.sessions[own]; late == nil || !late.hasEnded() {
			t.Error("a late finish makes the login last longer")
		}
		f.requests[name] = "anna"
		finish(own, name, errName)
	})
}

func TestDenialsAreRememberedUnlessNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 100, "anna flows n1")
		first := f.start(f.client("anna"))
		f.change(func() {
			f.grants["anna flows n2"] = true
			f.grants["anna flows n3"] = true
			f.reviews = 0
		})
		f.wantSees(f.start(f.client("anna", "n2")), "false map[n1:1 n2:2]")
		f.change(func() {
			if f.reviews != 4 {
				t.Errorf("the second login needs %d reviews, want two for the cluster and two for namespaces", f.reviews)
			}
		})
		time.Sleep(deniedFor + renewAfter + time.Second)
		f.wantSees(first, "false map[n1:1 n2:2 n3:3]")
	})
}

func TestLoginsContinueALongSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 1000, "anna flows n1", "anna flows n500", "anna flows n999")
		f.latency = 100 * time.Millisecond
		c := f.client("anna", "n1")
		var warning string
		c.Warn = func(text string) { warning = text }
		f.start(c)
		if !strings.Contains(warning, "not reviewed yet") {
			t.Errorf("the warning is %q", warning)
		}
		time.Sleep(3 * renewAfter)
		f.wantSees(c, "false map[n1:1 n500:500 n999:999]")
	})
}

func TestAFloodEndsNoLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 2, "anna flows n1", "eve flows n0")
		anna := f.start(f.client("anna"))
		for range maxSessionsOfUser {
			f.start(f.client("eve"))
		}
		if err := f.client("eve").Start(t.Context()); err == nil || !strings.Contains(err.Error(), errBusy.Error()) {
			t.Errorf("one login too many: %v", err)
		}
		var flood sync.WaitGroup
		for range 100 * 100 { // for 100 s
			flood.Go(func() {
				_, _ = f.server.finish(t.Context(), digest{}, finishRequest{Name: f.server.name(time.Since(f.server.started), digest{})})
			})
			time.Sleep(10 * time.Millisecond)
		}
		flood.Wait()
		f.wantSees(anna, "false map[n1:1]")
		f.change(func() {
			if f.takes > 1300 {
				t.Errorf("the API server was asked for %d requests", f.takes)
			}
		})
	})
}
