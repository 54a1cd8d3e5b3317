//go:build linux

package status

import (
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/kit/probe"
)

// pingsNow is how many pings of each kind must all be lost.
const pingsNow = 3

var faultWords = map[probe.Fault]string{
	probe.Silent:   audit.Silent,
	probe.Blocked:  audit.Blocked,
	probe.TooLarge: audit.TooLarge,
	probe.NoTCP:    audit.NoTCP,
}

// ProbeNow probes some nodes at once, and returns the paths that have a fault. That takes a second only if probes are lost.
func (r *Prober) ProbeNow(ctx context.Context, nodes []string) (faults []*varvev1.PathFault) {
	ctx, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()
	var mu sync.Mutex
	var probing sync.WaitGroup
	for _, name := range nodes {
		probing.Go(func() {
			word := faultWords[r.faultNow(ctx, name)]
			mu.Lock()
			defer mu.Unlock()
			if word != "" {
				faults = append(faults, &varvev1.PathFault{Node: name, Fault: word, Mtu: uint32(r.cfg.MTU())})
			}
		})
	}
	probing.Wait()
	return faults
}

func (r *Prober) faultNow(ctx context.Context, name string) probe.Fault {
	r.mu.Lock()
	x, known := r.nodes[name]
	var at probedNode
	if known {
		at = *x
	}
	r.mu.Unlock()
	if !known {
		return probe.None
	}
	var round probe.Round
	var pinging sync.WaitGroup
	pinging.Go(func() { round.TCPLost = r.losesTCP(ctx, at) })
	untilLarge, stop := context.WithCancel(ctx)
	defer stop()
	pinging.Go(func() { round.Small = r.answers(untilLarge, 0, at.host.to, at.endpoint.to) })
	pinging.Go(func() { round.Machine = r.answers(untilLarge, 0, at.machines...) })
	round.Large = r.answers(ctx, r.cfg.MTU(), at.host.to, at.endpoint.to)
	stop()
	pinging.Wait()
	// A node that has never answered may just ignore pings.
	if round.Fault() == probe.Silent && at.host.latency+at.endpoint.latency == 0 {
		return probe.None
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	x.last.note(round.Fault(), time.Now())
	return round.Fault()
}

// answers reports whether one of several pings to some addresses gets an answer.
func (r *Prober) answers(ctx context.Context, size int, addrs ...netip.Addr) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var answered atomic.Bool
	var pinging sync.WaitGroup
	for _, to := range addrs {
		for i := 0; i < pingsNow && to.IsValid(); i++ {
			pinging.Go(func() {
				if _, err := r.ping(ctx, to, size); err == nil {
					answered.Store(true)
					cancel()
				}
			})
		}
	}
	pinging.Wait()
	return answered.Load()
}
