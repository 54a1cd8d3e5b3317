package stream

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

func config(dir, node string) raftlog.Config {
	return raftlog.Config{
		Dir: dir, Cluster: "test", ReserveBytes: 1,
		Raft: cluster.RaftConfig(cluster.Identity{Cluster: "test", Node: node, ServerID: "server-" + node}),
	}
}

func openVoter(t testing.TB) *raftlog.Log {
	t.Helper()
	l, err := raftlog.Open(t.Context(), config(t.TempDir(), "n1"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeLog(t, l) })
	return l
}

func closeLog(t testing.TB, l *raftlog.Log) {
	t.Helper()
	if err := l.Close(context.Background()); err != nil {
		t.Error(err)
	}
}

// station is a voter's port. Its Publisher can be replaced.
type station struct {
	t         testing.TB
	log       Log
	listener  net.Listener
	publisher *Publisher

	mu    sync.Mutex
	conns []net.Conn // connections to it
}

func newStation(t testing.TB, l Log) *station {
	s := &station{t: t, log: l}
	s.open()
	t.Cleanup(s.close)
	return s
}

func (s *station) open() { s.openAt("127.0.0.1:0") }

func (s *station) openAt(address string) {
	s.t.Helper()
	p, err := Publish(s.log, slog.New(slog.DiscardHandler))
	if err != nil {
		s.t.Fatal(err)
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		s.t.Fatal(err)
	}
	go p.Serve(l)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.publisher, s.listener = p, l
}

func (s *station) close() {
	s.listener.Close()
	if err := s.publisher.Close(); err != nil {
		s.t.Error(err)
	}
}

func (s *station) dial(ctx context.Context) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, err := new(net.Dialer).DialContext(ctx, "tcp", s.listener.Addr().String())
	if err == nil {
		s.conns = append(s.conns, c)
	}
	return c, err
}

// cut closes all connections.
func (s *station) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		c.Close()
	}
	s.conns = nil
}

func namespaceSet(name, label string) *eventpb.Event {
	return &eventpb.Event{
		Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"},
		Origin:  &eventpb.Origin{Cluster: "test", Node: "n1"},
		Stream:  "namespace/" + name,
		Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: name, Labels: map[string]string{"label": label}}},
	}
}

func fill(t testing.TB, l *raftlog.Log, n int) []log.Result {
	t.Helper()
	var results []log.Result
	for i := range n {
		r, err := l.Append(t.Context(), namespaceSet(fmt.Sprint("ns", i%50), fmt.Sprint("v", i)))
		if err != nil {
			t.Fatal(err)
		}
		results = append(results, r...)
	}
	return results
}
