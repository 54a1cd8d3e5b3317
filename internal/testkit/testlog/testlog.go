// Package testlog makes a real log with one node, for tests of code that appends events.
package testlog

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// The node in each of these logs, and its cluster.
const (
	Cluster = "test"
	Node    = "n1"
	Actor   = "test"
)

// patience is how long closing a log may take on a busy machine.
const patience = 2 * time.Minute

// Open makes a log in which only Node has joined. It closes the log after the test.
func Open(t testing.TB) (*raftlog.Log, *cluster.Facts) {
	t.Helper()
	dir := t.TempDir()
	id, err := cluster.LoadOrCreateIdentity(dir, Cluster, Node)
	if err != nil {
		t.Fatal(err)
	}
	l, err := raftlog.Open(t.Context(), raftlog.Config{
		Dir: filepath.Join(dir, "log"), Cluster: Cluster, Raft: cluster.RaftConfig(id), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := l.Close(ctx); err != nil && !errors.Is(err, log.ErrClosed) {
			t.Error(err)
		}
	})
	facts := cluster.NewFacts(cluster.FactsConfig{Log: l, View: l.View, Cluster: Cluster, Node: Node})
	if _, err := facts.Append(t.Context(), Actor, Joined(1)); err != nil {
		t.Fatal(err)
	}
	return l, facts
}

// Joined returns the event for Node with the address 192.0.2.last.
func Joined(last byte) *eventpb.Event {
	return &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{
		Name: Node, Addresses: [][]byte{{192, 0, 2, last}}, EndpointCidrs: []string{"10.9.0.0/24", "fd00:9::/64"},
	}}}
}
