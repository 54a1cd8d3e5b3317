package cluster_test

import (
	"context"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// late is a log in which another fact takes the number of the first append.
type late struct {
	log.Appender
	overtake func()
	calls    int
}

func (l *late) Append(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	if l.calls++; l.calls == 1 {
		l.overtake()
	}
	return l.Appender.Append(ctx, events...)
}

func TestFactWhoseNumberIsTakenGetsTheNext(t *testing.T) {
	l, facts := testlog.Open(t)
	other := cluster.NewFacts(cluster.FactsConfig{Log: l, View: l.View, Cluster: testlog.Cluster, Node: testlog.Node})
	overtaken := &late{Appender: l, overtake: func() {
		if _, err := other.Append(t.Context(), testlog.Actor, testlog.Joined(7)); err != nil {
			t.Error(err)
		}
	}}
	facts.Log = overtaken
	rev, err := facts.Append(t.Context(), testlog.Actor, testlog.Joined(8))
	if err != nil {
		t.Fatal(err)
	}
	got, _ := l.View().Node(testlog.Node)
	if overtaken.calls != 2 || got.Revision != rev || got.Addresses[0].String() != "192.0.2.8" || got.JournalSeq != 3 {
		t.Errorf("%d appends, node %+v", overtaken.calls, got)
	}
}
