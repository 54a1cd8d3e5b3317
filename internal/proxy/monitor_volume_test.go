//go:build linux

package proxy

import (
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/proxy/l7"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/projections"
)

func TestReadingsJoinTheFlowOfTheirConnection(t *testing.T) {
	x := newRecording(t, nil)
	opening := newFlow(80, 1)
	opening.SinceBoot = system.SinceBoot()
	x.Publish(opening)
	reading := datapath.Reading{Opening: opening, Sent: abi.Amount{Packets: 1, Bytes: 60}, Received: abi.Amount{Packets: 2, Bytes: 900}}
	reading.SinceBoot = opening.SinceBoot + 200*time.Millisecond
	x.takeReading(reading)
	reading.StalledAt = opening.SinceBoot + 100*time.Millisecond
	x.takeReading(reading)
	var rows []flows.Flow
	err := x.cfg.Recorded.ReadReplies(t.Context(), flows.ReplyQuery{ToNS: math.MaxInt64}, func(f *flows.Flow) error {
		rows = append(rows, *f)
		return nil
	}, nil)
	if err != nil || len(rows) != 1 {
		t.Fatalf("rows %+v, error %v", rows, err)
	}
	f := rows[0]
	want := flows.Volume{Sent: flows.Amount{Packets: 2, Bytes: 120}, Received: flows.Amount{Packets: 4, Bytes: 1800}}
	if f.Count != 1 || f.Volume != want {
		t.Errorf("%d connections with %+v", f.Count, f.Volume)
	}
	if stalled := f.Replies.Stalled; stalled.Count != 1 || stalled.LastNS-f.FirstNS != int64(100*time.Millisecond) {
		t.Errorf("the connection of %d has the stalls %+v", f.FirstNS, stalled)
	}
}

// Two Services have the same backend, and the client's port tells them apart.
func TestTheProxiesFlowsHaveWhatWasDialled(t *testing.T) {
	view := fsm.New("default").View()
	service := netip.MustParseAddr("10.96.0.1")
	x := NewMonitor(MonitorConfig{
		InForce: func() (fsm.View, *projections.Tables) { return view, nil },
		Dialled: func(o datapath.Opening) (netip.AddrPort, error) {
			return netip.AddrPortFrom(service, o.Src.Port()%2+1), nil
		},
	})
	got := map[uint16]uint64{}
	x.CountWith(func(e *flows.ExplainedEvent, f flows.Flow) { got[e.Dialled.Port()] += f.Count })
	q := newQuestions(x)
	for port := range 3 {
		q.read(answeredLine("10.0.0.1", 1000+port, "a.example."))
	}
	q.flush()
	r := requests{MonitorEvents: x}
	r.request(&l7.Entry{Time: time.Now(), Client: "10.0.0.1:1000", Server: "10.0.0.2:80"})
	if len(got) != 2 || got[1] != 3 || got[2] != 1 {
		t.Errorf("the flows by the dialled port are %v", got)
	}
}
