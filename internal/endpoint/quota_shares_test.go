//go:build linux

package endpoint

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
)

type refusing struct{ times uint32 }

func (r *refusing) Refusals() []dataplane.Refusal {
	if r.times == 0 {
		return nil
	}
	return []dataplane.Refusal{{Refusal: bpf.Refusal{Holder: abi.HolderOf(7, abi.Egress), Resource: abi.ShareFlows, Uses: 9, Limit: 9,
		Times: r.times}, Endpoint: 3}}
}

// TestOverusesOfTheKernel: an endpoint is named for a while after the kernel has refused it something.
// Refusals from before the agent's start do not count.
func TestOverusesOfTheKernel(t *testing.T) {
	kernel := &refusing{times: 5}
	var told []string
	o := &QuotaWatcher{
		kernel: kernel, nameOf: func(id uint32) string { return map[uint32]string{3: "default/web"}[id] },
		publish: func(e datapath.Event) { told = append(told, e.Overuse.Endpoint) }, logger: slog.New(slog.DiscardHandler),
	}
	now := time.Now()
	for _, step := range []struct {
		after time.Duration
		times uint32
		named int
	}{{0, 5, 0}, {time.Second, 5, 0}, {time.Second, 6, 1}, {time.Second, 6, 1}, {overuseLasts, 6, 0}, {time.Second, 7, 1}} {
		now, kernel.times = now.Add(step.after), step.times
		o.take(o.ofKernel(now))
		if got := len(o.List()); got != step.named {
			t.Errorf("refused %d times, %v: %d are named, want %d", step.times, step.after, got, step.named)
		}
	}
	if !slices.Equal(told, []string{"default/web", "default/web"}) {
		t.Errorf("told of %v, want web twice", told)
	}
}
