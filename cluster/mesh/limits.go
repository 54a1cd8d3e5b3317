package mesh

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
)

// Weight is what the objects of a cluster need: rows in the maps of each node, memory of the leader, and
// service addresses of this cluster for exported services.
type Weight struct{ Addresses, Backends, Bytes, Exports int }

// roomForExports returns how many service addresses all other clusters together may use. Most are for this
// cluster's own services.
func roomForExports(s fsm.Settings) int {
	free := func(pool netip.Prefix) int { return 1 << min(pool.Addr().BitLen()-pool.Bits(), 30) / 4 }
	return min(free(s.ServiceIPv4), free(s.ServiceIPv6))
}

// admit returns an error if all other clusters together would exceed their room, and the cluster of l has more than an
// equal share of it.
func (m *Mesh) admit(l *link, w Weight) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all Weight
	for _, other := range m.links {
		if other != l {
			all.Addresses += other.weight.Addresses
			all.Backends += other.weight.Backends
			all.Bytes += other.weight.Bytes
			all.Exports += other.weight.Exports
		}
	}
	n := max(1, len(m.links)) // there may be no links, if this node has just lost leadership
	if a := w.Addresses; a > m.Quota.Addresses/n && all.Addresses+a > m.Quota.Addresses {
		return fmt.Errorf("it has %d addresses of endpoints, but there is room for only %d from all other clusters together; raise --bpf-map-max ipcache=", a, m.Quota.Addresses)
	}
	if b := w.Backends; b > m.Quota.Backends/n && all.Backends+b > m.Quota.Backends {
		return fmt.Errorf("its global services have %d backends, but there is room for only %d from all other clusters together; raise --bpf-map-max backends=", b, m.Quota.Backends)
	}
	if b := w.Bytes; b > m.Quota.Bytes/n && all.Bytes+b > m.Quota.Bytes {
		return fmt.Errorf("its objects need %d MiB of memory, but there is room for only %d from all other clusters together; raise --bpf-map-max ipcache=", b>>20, m.Quota.Bytes>>20)
	}
	if e, room := w.Exports, roomForExports(m.Log.View().Settings()); e > room/n && all.Exports+e > room {
		return fmt.Errorf("it exports %d services, but there are addresses for only %d from all other clusters together", e, room)
	}
	l.weight = w
	return nil
}

// rateLimiter slows down a cluster that changes too much.
type rateLimiter struct {
	used float64 // how much of burst is used up
	at   time.Time
}

// take returns how long the cluster has to wait before its next change.
func (p *rateLimiter) take(objects int, now time.Time) time.Duration {
	p.used = max(0, p.used-now.Sub(p.at).Seconds()*perSecond) + float64(objects)
	p.at = now
	return time.Duration(max(0, p.used-burst) / perSecond * float64(time.Second))
}

// slowDown waits if the cluster has changed too many objects. Changes that arrive meanwhile are appended as
// one difference.
func (f *follower) slowDown(ctx context.Context, m *varvev1.FollowClusterResponse, objects int) error {
	for pause := f.pace.take(objects, time.Now()); pause > 0; pause = f.pace.take(0, time.Now()) {
		f.set(func(s *Status) {
			s.Heard, s.Lag = time.Now(), f.lag(m)
			s.Problems = slices.Concat(f.past, f.refused, []string{fmt.Sprintf("it changes more than %d objects a second, so changes are applied later", perSecond)})
		})
		if err := wait(ctx, min(pause, time.Second)); err != nil {
			return err
		}
	}
	return nil
}
