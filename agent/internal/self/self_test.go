package self

import (
	"log/slog"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/agent/internal/signer"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/testkit/testlog"
)

func TestAnnounceIsSilentWhenNothingChanged(t *testing.T) {
	l, facts := testlog.Open(t)
	id, logger := cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, slog.New(slog.DiscardHandler)
	n, err := Announce(t.Context(), Config{Log: l, Facts: facts, Keys: signer.OpenKeys(t.TempDir(), id, logger), Finder: Finder{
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
		if _, ok := In(l.View(), cluster.Identity{Node: testlog.Node, ServerID: server}); ok != want {
			t.Errorf("server %q is the node: %t, want %t", server, ok, want)
		}
	}
}
