package mesh

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// lockedFold is a fold that several goroutines can use.
type lockedFold struct {
	mu sync.Mutex
	fold
}

func (s *lockedFold) do(fn func(fold)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn(s.fold)
}

func (s *lockedFold) View() fsm.View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.State.View()
}

func (s *lockedFold) Append(_ context.Context, events ...*eventpb.Event) (out []log.Result, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range events {
		b, err := log.Marshal(e)
		if err != nil {
			return nil, err
		}
		_, r, err := s.Apply(b)
		if err != nil {
			return nil, err
		}
		out = append(out, r)
	}
	return out, nil
}

// teller is another cluster that sends its objects, unless it is mute.
type teller struct {
	*lockedFold
	varvev1connect.UnimplementedExportServiceHandler
	mute chan bool // takes true to fall silent, and false to speak again
}

func (t *teller) Follow(ctx context.Context, _ *connect.Request[varvev1.FollowClusterRequest], stream *connect.ServerStream[varvev1.FollowClusterResponse]) error {
	var was fsm.View
	for begins := true; ; begins = false {
		is := t.View()
		pieces, ok := ExportChanges(was, is, nil)
		if begins || !ok {
			pieces, begins = ExportAll(is, nil), true
		}
		if len(pieces) == 0 {
			chain := is.Chain()
			pieces = []*eventpb.ClusterChanged{{Revision: uint64(is.Revision()), Chain: chain[:]}}
		}
		for i, p := range pieces {
			if err := stream.Send(&varvev1.FollowClusterResponse{Begins: begins && i == 0, Complete: begins && i == len(pieces)-1, Changed: p}); err != nil {
				return err
			}
		}
		was = is
		select {
		case <-ctx.Done():
			return ctx.Err()
		case silent := <-t.mute:
			for silent {
				select {
				case silent = <-t.mute:
				case <-ctx.Done():
					return ctx.Err()
				}
			}
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// node returns credentials for a node of a new cluster.
func node(t *testing.T) *trust.Credentials {
	t.Helper()
	a, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	certificate, err := a.Issue(key.Public(), trust.IDOfKey(key.Public()), []string{"localhost"}, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	bundle, err := key.Bundle(certificate, a.Certificate())
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "node.pem")
	if err := trust.Save(path, bundle); err != nil {
		t.Fatal(err)
	}
	c, err := trust.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// A leader follows another cluster over TLS, and records when it becomes silent and when it answers again.
func TestFollow(t *testing.T) {
	own, other := node(t), node(t)
	west := &teller{lockedFold: &lockedFold{fold: fold{fsm.New("default"), t}}, mute: make(chan bool)}
	west.do(func(f fold) { f.join("w1", 1); f.run("w1", 1, "p", 1, 5, "a") })

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	config := other.Server()
	config.VerifyConnection = func(s tls.ConnectionState) error { return trust.CheckNodeOf(s.PeerCertificates, own.Authority()) }
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewExportServiceHandler(west))
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(tls.NewListener(listener, config)) })
	defer running.Wait()
	defer server.Close()

	east := &lockedFold{fold: fold{fsm.New("default"), t}}
	east.do(func(f fold) {
		f.admin(&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
			Name: "west", OwnName: "default", Authority: other.Authority(), Addresses: []string{listener.Addr().String()}, Ranges: []string{"10.8.0.0/16"},
		}}})
	})
	m := &Mesh{
		Log: east, Leads: func() bool { return true }, Cluster: "default", Node: "e1", Staleness: 300 * time.Millisecond, Quota: Weight{Addresses: 10, Backends: 10, Bytes: 1 << 20}, Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
		Dial: func(ctx context.Context, address string, authority []byte) (*tls.Conn, error) {
			c, err := (&tls.Dialer{Config: own.ClientOf(authority)}).DialContext(ctx, "tcp", address)
			if err != nil {
				return nil, err
			}
			return c.(*tls.Conn), nil
		},
	}
	ctx, cancel := context.WithCancel(t.Context())
	running.Go(func() { m.Run(ctx) })
	defer cancel()

	known := func(name string) func() bool {
		return func() bool {
			_, ok := east.View().Endpoint(fsm.EndpointRef{Namespace: "west/shop", Name: name})
			return ok
		}
	}
	silent := func(want bool) func() bool {
		return func() bool {
			x, ok := east.View().RemoteCluster("west")
			return ok && x.Silent == want
		}
	}
	testwait.True(t, "the endpoint of the other cluster", known("p"))
	west.mute <- true
	testwait.True(t, "a note that the other cluster is silent", silent(true))
	west.do(func(f fold) { f.run("w1", 1, "q", 1, 6, "a") })
	if !known("p")() {
		t.Error("what a silent cluster said is forgotten")
	}
	west.mute <- false
	testwait.True(t, "a note that it is heard again", silent(false))
	testwait.True(t, "what it says now", known("q"))
	if s, ok := m.Status("west"); !ok || len(s.Problems) > 0 {
		t.Errorf("the status is %+v", s)
	}
	// The connection hangs, and neither end gets an error.
	west.mute <- true
	west.do(func(f fold) { f.run("w1", 1, "r", 1, 7, "a") })
	testwait.True(t, "the replacement of a half-open connection", known("r"))
}

// A cluster that sends too much takes no room from clusters that have only an equal part.
func TestRoom(t *testing.T) {
	small, large, late := &link{ended: make(chan struct{})}, &link{ended: make(chan struct{})}, &link{ended: make(chan struct{})}
	m := &Mesh{Log: &lockedFold{fold: fold{fsm.New("default"), t}}, Quota: Weight{Addresses: 90, Backends: 9, Bytes: 900}, links: map[string]*link{"small": small, "large": large, "late": late}}
	for i, c := range []struct {
		link *link
		Weight
		fits bool
	}{
		{small, Weight{20, 3, 200, 5000}, true},
		{large, Weight{70, 3, 200, 5000}, true},
		{large, Weight{71, 3, 200, 5000}, false},
		{large, Weight{70, 7, 200, 5000}, false},
		{large, Weight{70, 3, 701, 5000}, false},
		{late, Weight{30, 3, 300, 5000}, true},
		{late, Weight{31, 3, 300, 5000}, false},
		{large, Weight{70, 3, 200, 5000}, false},
		{large, Weight{40, 3, 400, 5000}, true},
		{late, Weight{30, 4, 300, 5000}, false},
		{late, Weight{30, 3, 300, 6385}, false}, // a quarter of the pool
		{late, Weight{30, 3, 300, 6384}, true},
	} {
		if err := m.admit(c.link, c.Weight); (err == nil) != c.fits {
			t.Errorf("step %d: %v", i, err)
		}
	}
	m.syncLinks(nil) // the node has lost leadership, while a link is still handling a message
	if err := m.admit(late, Weight{30, 3, 300, 5000}); err != nil {
		t.Errorf("after the end of all links: %v", err)
	}
}

// A cluster that repeats the same objects again and again is slowed down, too.
func TestRepetitionsAreSlowedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		east := &lockedFold{fold: fold{fsm.New("default"), t}}
		east.do(func(f fold) { f.connectWest() })
		x, _ := east.View().RemoteCluster("west")
		m := &Mesh{Log: east, Quota: Weight{Addresses: 10, Backends: 10, Bytes: 1 << 20}, Logger: slog.New(slog.DiscardHandler)}
		m.links = map[string]*link{"west": {Mesh: m, to: x, pace: rateLimiter{burst, time.Now()}}}
		f := follower{link: m.links["west"]}
		hear := func(messages int, all bool) time.Duration {
			began := time.Now()
			for range messages {
				if err := f.handle(t.Context(), &varvev1.FollowClusterResponse{Begins: all, Complete: all, Changed: &eventpb.ClusterChanged{Revision: 1, Chain: make([]byte, 32)}}); err != nil {
					t.Fatal(err)
				}
			}
			return time.Since(began)
		}
		if d := hear(3, true); d < 3*time.Second {
			t.Errorf("everything was taken three times in %s", d)
		}
		if d := hear(2*perSecond, false); d < 2*time.Second {
			t.Errorf("%d messages were taken in %s", 2*perSecond, d)
		}
	})
}

// A cluster may change many objects at once, but then it has to wait.
func TestPace(t *testing.T) {
	var p rateLimiter
	now := time.Unix(1, 0)
	for _, c := range []struct {
		after   time.Duration
		objects int
		wait    time.Duration
	}{
		{0, burst, 0},
		{0, perSecond, time.Second},
		{time.Second, 0, 0},
		{time.Second, 3 * perSecond, 2 * time.Second},
		{time.Hour, burst, 0},
	} {
		now = now.Add(c.after)
		if got := p.take(c.objects, now); got != c.wait {
			t.Errorf("%d objects after %s: wait for %s, want %s", c.objects, c.after, got, c.wait)
		}
	}
}
