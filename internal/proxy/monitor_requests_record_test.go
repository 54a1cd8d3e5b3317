//go:build linux

package proxy

import (
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/proxy/l7"
	"github.com/varve-net/varve/projections"
)

// Requests take a shorter way to the record if nobody else wants them.
func TestRequestsAreRecordedAlikeOnBothWays(t *testing.T) {
	t.Parallel()
	view, began := fsm.New("default").View(), time.Now()
	record := func(withMetrics bool) (all []string) {
		store, err := flows.Open(flows.Config{
			Dir: t.TempDir(), MaxBytes: 1 << 26, MaxAge: time.Hour,
			Lost: func() (uint64, error) { return 0, nil }, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		r := requests{MonitorEvents: NewMonitor(MonitorConfig{Recorded: store,
			InForce: func() (fsm.View, *projections.Tables) { return view, nil }})}
		if withMetrics {
			r.CountWith(func(*flows.ExplainedEvent, flows.Flow) {})
		}
		random := rand.New(rand.NewPCG(1, 2))
		one := func(of ...string) string { return of[random.IntN(len(of))] }
		for i := range 2000 {
			r.request(&l7.Entry{
				Time: began.Add(time.Duration(i)), LatencyNS: random.Int64N(1000), Protocol: "http/1.1", Status: 200 + random.IntN(2),
				Client: one("10.0.0.1:1", "10.0.0.1:2", "10.0.0.3:1", "none"), Server: one("10.0.0.2:80", "10.0.0.2:81"), Path: one("/a", "/b"),
				Verdict: one(l7.VerdictAllowed, l7.VerdictDenied, l7.VerdictAudited, l7.VerdictMalformed), HasQuery: random.IntN(2) == 0,
			})
		}
		each := func(f *flows.Flow) error { all = append(all, fmt.Sprintf("%+v", *f)); return nil }
		if err := store.Read(t.Context(), 0, math.MaxInt64, each, func(flows.Gap) error { return nil }); err != nil {
			t.Fatal(err)
		}
		slices.Sort(all)
		return all
	}
	want := record(true)
	if diff := cmp.Diff(want, record(false)); diff != "" || len(want) < 100 {
		t.Errorf("%d flows: %s", len(want), diff)
	}
}
