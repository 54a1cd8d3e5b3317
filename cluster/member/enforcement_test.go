package member

import (
	"context"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// An older node that joins later must not end a mode that is in force.
func TestAnOlderNodeEndsNoEnforcementMode(t *testing.T) {
	t.Parallel()
	rs := &Vocabularies{state: &raftlog.Latest{}}
	l, err := raftlog.Open(t.Context(), raftlog.Config{
		Dir: t.TempDir(), Cluster: "test", ReserveBytes: 1, Latest: rs.state,
		Raft: cluster.RaftConfig(cluster.Identity{Cluster: "test", Node: "n1", ServerID: "s1"}),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close(context.Background()) })
	always := func(j *eventpb.NodeJoined) { j.EnablePolicy = "always" }
	facts := cluster.NewFacts(cluster.FactsConfig{Log: l, View: l.View, Cluster: "test", Node: "n1"})
	if _, err := facts.Append(t.Context(), "agent:n1", testevent.Node("n1", always)); err != nil {
		t.Fatal(err)
	}
	rs.older.Store(&[]olderNode{{node: "old", reads: log.FirstVocabulary()}})
	for node, want := range map[string]string{"n1": "always", "n2": ""} {
		e := testevent.Node(node, always)
		if err := rs.Admit(e); err != nil || e.GetNodeJoined().GetEnablePolicy() != want {
			t.Errorf("%s is described as %v (%v), want the mode %q", node, e, err, want)
		}
	}
}
