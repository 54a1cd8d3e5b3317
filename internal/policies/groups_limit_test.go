package policies

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/policy"
)

// series is a provider of consecutive addresses.
type series struct {
	first netip.Addr
	count int
}

func (series) Interval() time.Duration { return time.Minute }

func (s series) Machines(context.Context, *policy.Group) (map[netip.Addr]string, error) {
	out := map[netip.Addr]string{}
	for a := s.first; len(out) < s.count; a = a.Next() {
		out[a] = "machine"
	}
	return out, nil
}

func TestAFullGroup(t *testing.T) {
	b, g := memlog.New(t, "default"), &policy.Group{File: "full"}
	high, low := netip.MustParseAddr("100.65.0.1"), netip.MustParseAddr("100.64.0.1")
	for _, step := range []struct {
		answer  series
		first   netip.Addr
		failure string
	}{
		{series{high, maxGroupMembers}, high, ""},
		{series{low, maxGroupMembers}, low, ""},
		{series{high, maxGroupMembers + 1}, low, "at most 32768"},
	} {
		f := GroupFollower{Log: b, Cluster: "default", Node: "n1", File: step.answer, Logger: slog.New(slog.DiscardHandler)}
		f.refresh(t.Context(), g)
		got, _ := b.View().Group(g.ID())
		rightFailure := (got.Failure == "") == (step.failure == "") && strings.Contains(got.Failure, step.failure)
		if len(got.Members) != maxGroupMembers || got.Members[0].Addr != step.first || !rightFailure {
			t.Errorf("after %d from %s: %d from %s, failure %q",
				step.answer.count, step.answer.first, len(got.Members), got.Members[0].Addr, got.Failure)
		}
	}
}
