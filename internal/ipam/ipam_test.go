//go:build linux

package ipam

import (
	"log/slog"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/testkit/testlog"
)

func TestMoreRanges(t *testing.T) {
	l, _ := testlog.Open(t)
	r := Ranges{
		Author: self.Author{Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, Log: l},
		Log:    l, Logger: slog.New(slog.DiscardHandler),
	}
	pool := l.View().Settings().IPv4Pool
	first, err := r.First(t.Context(), pool)
	if first.String() != "10.9.0.0/24" || err != nil {
		t.Errorf("the first range is %s, %v", first, err)
	}
	if _, err := r.More(t.Context(), netip.MustParsePrefix("192.0.2.0/24")); err == nil {
		t.Error("a range outside the pool is continued from the pool")
	}
	inPool := netip.PrefixFrom(pool.CIDR.Addr(), 24)
	if _, err := r.More(t.Context(), inPool); err != nil {
		t.Error(err)
	}
	r.Orchestrated = true
	if _, err := r.More(t.Context(), inPool); err == nil {
		t.Error("the node takes a range that the orchestrator may give to another")
	}
	if n, _ := l.View().Node(testlog.Node); n.AddedRanges != 1 {
		t.Errorf("%d ranges were added", n.AddedRanges)
	}
}

func TestFreeAddresses(t *testing.T) {
	ranges := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/30")}
	if !hasFreeAddress(ranges, nil) || hasFreeAddress(ranges, []*fsm.Endpoint{{IPv4: netip.MustParseAddr("10.0.0.2")}}) {
		t.Error("a /30 has room for exactly one container")
	}
}
