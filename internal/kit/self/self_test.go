package self_test

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestAnnounceIsSilentWhenNothingChanged(t *testing.T) {
	l, facts := testlog.Open(t)
	id, logger := cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, slog.New(slog.DiscardHandler)
	n, err := self.Announce(t.Context(),
		self.Config{Log: l, Facts: facts, Keys: witnesses.OpenKeys(t.TempDir(), id, logger), Finder: self.Finder{
			Identity: id, NodeAddresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
			IPv4Range: netip.MustParsePrefix("10.9.0.0/24"), IPv6Range: netip.MustParsePrefix("fd00:9::/64"), Logger: logger,
		}})
	if err != nil {
		t.Fatal(err)
	}
	head, _ := l.Head()
	if err := n.Announce(t.Context()); err != nil {
		t.Fatal(err)
	}
	if now, _ := l.Head(); now != head {
		t.Errorf("head moved from %d to %d", head, now)
	}
	n.KubeAPIServer = true
	if err := n.Announce(t.Context()); err != nil {
		t.Fatal(err)
	}
	if now, _ := l.Head(); now != head+1 {
		t.Errorf("head is %d, want %d", now, head+1)
	}
}

// A machine that joins under the name of an earlier node does not get that node's ranges.
func TestAnotherMachineHadTheName(t *testing.T) {
	l, facts := testlog.Open(t)
	joined := testlog.Joined(8)
	joined.GetNodeJoined().ServerId = "before"
	if _, err := facts.Append(t.Context(), testlog.Actor, joined); err != nil {
		t.Fatal(err)
	}
	for server, want := range map[string]bool{"before": true, "now": false} {
		if _, ok := self.In(l.View(), cluster.Identity{Node: testlog.Node, ServerID: server}); ok != want {
			t.Errorf("server %q is the node: %t, want %t", server, ok, want)
		}
	}
}

type refusingLog struct{ err error }

func (l refusingLog) Append(context.Context, ...*eventpb.Event) ([]log.Result, error) {
	return nil, l.err
}

func TestStartNeedsNeitherSpaceNorAKey(t *testing.T) {
	l, facts := testlog.Open(t)
	other := cluster.NewFacts(cluster.FactsConfig{Log: l, View: l.View, Cluster: testlog.Cluster, Node: "n2"})
	joined := &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n2"}}}
	if _, err := other.Append(t.Context(), testlog.Actor, joined); err != nil {
		t.Fatal(err)
	}
	id, logger := cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, slog.New(slog.DiscardHandler)
	c := self.Config{Log: l, Facts: facts, Keys: witnesses.OpenKeys(t.TempDir(), id, logger), Finder: self.Finder{
		Identity: id, NodeAddresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
		IPv4Range: netip.MustParsePrefix("10.9.0.0/24"), Logger: logger,
	}}
	if _, err := self.Announce(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	c.Keys = witnesses.OpenKeys(t.TempDir(), id, logger)
	facts.Log = refusingLog{log.ErrNotLeader}
	if _, err := self.Announce(t.Context(), c); err != nil {
		t.Errorf("with a lost key and no leader: %v", err)
	}
	c.Zone = "new"
	facts.Log = refusingLog{log.ErrNoSpace}
	n, err := self.Announce(t.Context(), c)
	if err != nil {
		t.Errorf("with a full disk: %v", err)
	}
	facts.Log = l
	err = n.Announce(t.Context())
	if got, _ := l.View().Node(testlog.Node); err != nil || got.Zone != "new" || len(got.Keys) != 2 {
		t.Errorf("later the log has %+v: %v", got, err)
	}
}
