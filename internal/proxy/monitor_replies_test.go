//go:build linux

package proxy

import (
	"context"
	"log/slog"
	"math"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/projections"
)

func newRecording(t testing.TB, reply func(context.Context, datapath.Opening) (datapath.Reply, error)) *MonitorEvents {
	store, err := flows.Open(flows.Config{Dir: t.TempDir(), Logger: slog.Default()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() }) // nothing was written
	return NewMonitor(MonitorConfig{Node: "one", Reply: reply, Recorded: store,
		InForce: func() (fsm.View, *projections.Tables) { return fsm.View{}, nil }})
}

func newFlow(port uint16, holder int) datapath.Event {
	return datapath.Event{
		Type: abi.EventNewFlow, Protocol: 17, SinceBoot: time.Hour, Ifindex: holder,
		Src: netip.MustParseAddr("10.0.0.1"), Dst: netip.MustParseAddr("10.0.0.2"), SrcPort: 40000, DstPort: port,
	}
}

func repliesByPort(t *testing.T, x *MonitorEvents) map[uint16][3]uint64 {
	t.Helper()
	all := map[uint16][3]uint64{}
	err := x.cfg.Recorded.ReadReplies(t.Context(), flows.ReplyQuery{ToNS: math.MaxInt64}, func(f *flows.Flow) error {
		all[f.Port] = [3]uint64{f.Replies.Answered.Count, f.Replies.Refused.Count, f.Replies.Unanswered.Count}
		return nil
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestEachConnectionGetsItsResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const quick, closed, mute, slow, late, evicted = 1, 2, 3, 4, 5, 6
		began := time.Now()
		x := newRecording(t, func(_ context.Context, o datapath.Opening) (datapath.Reply, error) {
			after, ok := map[uint16]time.Duration{quick: 0, slow: time.Second, late: 5 * time.Second}[o.Dst.Port()]
			if ok && time.Since(began) >= after {
				return datapath.ReplyAnswered, nil
			}
			return map[uint16]datapath.Reply{
				closed: datapath.ReplyRefused, mute: datapath.ReplyNone, slow: datapath.ReplyNone, late: datapath.ReplyNone,
			}[o.Dst.Port()], nil
		})
		go x.replies.run(t.Context())
		for port := range uint16(evicted) {
			x.Publish(newFlow(port+1, 1))
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		got := repliesByPort(t, x)
		for port, want := range map[uint16][3]uint64{
			quick: {1, 0, 0}, closed: {0, 1, 0}, mute: {0, 0, 1}, slow: {1, 0, 0}, late: {1, 0, 1}, evicted: {},
		} {
			if got[port] != want {
				t.Errorf("port %d: answered, refused and unanswered are %v, want %v", port, got[port], want)
			}
		}
	})
}

func TestAFloodLeavesRoomForOthers(t *testing.T) {
	x := newRecording(t, func(context.Context, datapath.Opening) (datapath.Reply, error) { return datapath.ReplyAnswered, nil })
	for range 2 * maxWaiting {
		x.Publish(newFlow(1, 1))
	}
	x.Publish(newFlow(2, 2))
	x.replies.look(t.Context(), false)
	if got := repliesByPort(t, x); got[1][0] != maxWaiting/2 || got[2][0] != 1 {
		t.Errorf("got %v", got)
	}
}

func TestRepliesToRequests(t *testing.T) {
	for problem, want := range map[string]datapath.Reply{
		"":                         datapath.ReplyAnswered,
		string(relay.ServerGone):   datapath.ReplyRefused,
		string(relay.ServerSilent): datapath.ReplyNone,
		string(relay.OverShare):    datapath.ReplyUnknown,
		"dial tcp4 10.0.0.1:0->10.0.0.2:80: connect: connection refused": datapath.ReplyRefused,
		"dial tcp4 10.0.0.1:0->10.0.0.2:80: i/o timeout":                 datapath.ReplyNone,
	} {
		if got := replyTo(&flows.Request{Problem: problem}); got != want {
			t.Errorf("%q: %d, want %d", problem, got, want)
		}
	}
}

// BenchmarkNewFlow records a connection with and without its result. It leaves out the system call.
func BenchmarkNewFlow(b *testing.B) {
	answers := func(context.Context, datapath.Opening) (datapath.Reply, error) { return datapath.ReplyAnswered, nil }
	for name, x := range map[string]*MonitorEvents{"alone": newRecording(b, nil), "with its result": newRecording(b, answers)} {
		b.Run(name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				x.Publish(newFlow(80, 1))
				if i%1000 == 999 {
					x.replies.look(b.Context(), false)
				}
			}
		})
	}
}
