//go:build linux

package ipam

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// pods have all five addresses of 10.9.0.0/29. The first one is lost.
type pods struct{ deleted []string }

func (*pods) Local() (all []*fsm.Endpoint) {
	for i, name := range []string{"lost", "deleted", "a", "b", "c"} {
		all = append(all, &fsm.Endpoint{
			ID: uint32(i), IPv4: netip.AddrFrom4([4]byte{10, 9, 0, byte(2 + i)}), WorkloadUID: name, ContainerID: name,
		})
	}
	return all
}

func (p *pods) DeleteLost(_ context.Context, due func(*fsm.Endpoint) bool) error {
	if due(p.Local()[0]) {
		p.deleted = append(p.deleted, "lost")
	}
	return nil
}

func (p *pods) Detach(_ context.Context, _ string, a endpoint.Attachment) (bool, error) {
	p.deleted = append(p.deleted, a.ContainerID)
	return true, nil
}

func TestReclaimWaitsForTheRuntime(t *testing.T) {
	for cidr, want := range map[string][]string{"10.9.0.0/29": {"lost", "deleted"}, "10.9.0.0/28": {"lost"}} {
		p := new(pods)
		r := &Reclaimer{
			Ranges: []netip.Prefix{netip.MustParsePrefix(cidr), {}},
			View:   fsm.New("default").View, Endpoints: p, Logger: slog.New(slog.DiscardHandler),
			Workload: func(_ context.Context, _ fsm.EndpointRef, uid string) (w *eventpb.WorkloadSet, _ error) {
				if uid != "deleted" {
					w = new(eventpb.WorkloadSet)
				}
				return w, nil
			},
		}
		for _, after := range []time.Duration{0, reclaimAfter - 1, reclaimAfter} {
			if err := r.round(t.Context(), time.Unix(1, 0).Add(after)); err != nil || (after < reclaimAfter && len(p.deleted) > 0) {
				t.Errorf("after %s: deleted %v; %v", after, p.deleted, err)
			}
		}
		if !slices.Equal(p.deleted, want) {
			t.Errorf("%s: deleted %v, want %v", cidr, p.deleted, want)
		}
	}
}

func TestEarlierRangesStayWhileTheyAreUsed(t *testing.T) {
	state := fsm.New("default")
	testevent.Writer{T: t, Cluster: "default", State: state}.Node("n1",
		testevent.Node("n1", func(j *eventpb.NodeJoined) { j.EndpointCidrs = []string{"10.9.0.0/24", "10.8.0.0/24"} }),
		testevent.Endpoint("n1", "old", 1, func(e *eventpb.EndpointCreated) { e.Addresses = [][]byte{{10, 9, 0, 200}} }))
	for present, want := range map[string]string{
		"10.7.0.0/24": "[10.9.0.0/24]", "10.9.0.0/24": "[]", "10.9.0.0/16": "[]", "10.9.0.0/26": "[10.9.0.128/25]",
	} {
		if got := self.RangesInUse(state.View(), "n1", []netip.Prefix{netip.MustParsePrefix(present), {}}); fmt.Sprint(got) != want {
			t.Errorf("with %s the node keeps %v, want %s", present, got, want)
		}
	}
}
