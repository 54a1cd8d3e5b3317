package flows

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/tenant"
)

func TestObserveAddsLaterVolumeToItsFlow(t *testing.T) {
	t.Parallel()
	at := time.Unix(3600, 0)
	opened := connectionTo(1, at)
	opened.Volume = sent(1)
	stall := transferOf(opened, at.Add(3*time.Minute), Volume{})
	stall.Replies.Stalled.Count = 1
	rows := []Flow{
		opened, connectionTo(2, at),
		transferOf(opened, at.Add(10*time.Second), sent(10)), transferOf(opened, at.Add(2*time.Minute), sent(100)), stall,
	}
	for withTransfers, want := range map[bool]string{
		false: "x1 11 packets; x1 unknown; x0 unknown, 1 stalled",
		true:  "x1 11 packets; x1 unknown; x0 100 packets; x0 unknown, 1 stalled",
	} {
		var got []string
		o := flowSender{view: fsm.New("default").View, withTransfers: withTransfers, send: func(r *varvev1.ObserveResponse) error {
			got = append(got, describeTransfer(r.GetFlow()))
			return nil
		}}
		for i := range rows {
			if err := o.flow(&rows[i]); err != nil {
				t.Fatal(err)
			}
		}
		if err := o.flush(); err != nil || strings.Join(got, "; ") != want {
			t.Errorf("with transfers %t: %q, %v; want %s", withTransfers, got, err, want)
		}
	}
}

func describeTransfer(f *varvev1.Flow) string {
	text := fmt.Sprintf("x%d unknown", f.Count)
	if f.Volume != nil {
		text = fmt.Sprintf("x%d %d packets", f.Count, f.Volume.SentPackets)
	}
	if f.Stalled > 0 {
		text += fmt.Sprintf(", %d stalled", f.Stalled)
	}
	return text
}

func TestFollowersGetTransfersOnlyIfTheyAsk(t *testing.T) {
	t.Parallel()
	for withLate, want := range map[bool]uint64{true: 0, false: 1} {
		s, err := Open(Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		var counts []uint64
		w := newWindow(0, 0, func(f *Flow) error {
			counts = append(counts, f.Count)
			stop()
			return nil
		}, nil)
		w.withLate = withLate
		err = s.follow(ctx, w, func() error {
			f := connectionTo(1, time.Now())
			s.AddReplies(new(transferOf(f, time.Now(), sent(1))), 1)
			s.Observe(f, 1)
			return nil
		})
		stop()
		if !errors.Is(err, context.Canceled) || counts[0] != want {
			t.Errorf("with late rows %t: counts %v, %v; want first %d", withLate, counts, err, want)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestServiceFilterPrefersWhatWasDialled(t *testing.T) {
	t.Parallel()
	both := []string{"shop/canary", "shop/web"}
	keep := flowFilter{services: []string{"shop/web"}}
	for dialled, want := range map[string]bool{"shop/web": true, "shop/canary": false, "": true} {
		if keep.matchService(&varvev1.Flow{DialledService: dialled, Services: both}) != want {
			t.Errorf("dialled %q: want %t", dialled, want)
		}
	}
	keep.seenBy = tenant.Of("bank")
	if keep.matchService(&varvev1.Flow{DialledService: "shop/web"}) {
		t.Error("the filter tells a team which foreign Service was dialled")
	}
	if _, err := newFlowFilter(fsm.New("default").View(), &varvev1.FlowFilter{ToServices: []string{"shop/"}}); err == nil {
		t.Error("a Service needs no name")
	}
}
