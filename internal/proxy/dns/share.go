package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/proxy/link"
)

// Each endpoint has a share of the resources that its questions use: rows of the map `fqdn`, the proxy's
// memory, and the journal. There are two limits:
//
//	size    the number of addresses for all its names. Above the limit, the proxy closes those
//	        that expire first, except those with a live connection. At a quarter above the
//	        limit, it refuses new answers until there is room again.
//	growth  the bytes that new answers write to the journal, limited by a token bucket.
//
// The limit is Config.MaxEndpointAddresses. It is lower while the node's endpoints together have more
// addresses than there is room for. Then those with the most addresses lose some. An endpoint with less than
// an equal part of the room is never refused.
const (
	// nameUnit is how many bytes of a name and its CNAMEs count as one more address.
	nameUnit = 256
	// growthBurst is how many bytes an endpoint may write at once.
	growthBurst = 4 << 20
	// growthPerSecond is how many bytes it may write per second after that: some 200 new names.
	growthPerSecond = 32 << 10
	// overuseWindow is how long an endpoint is still named after it last exceeded its share.
	overuseWindow = time.Minute
)

// capacityOf returns how many addresses all endpoints together may have in a map of a given size, before the
// limit is lowered. Each endpoint may have a quarter above its limit, so the map is still never full.
func capacityOf(mapSize int) int { return max(1, mapSize*3/4) }

// ceiling returns how many addresses an endpoint may have before its new answers are refused.
func ceiling(limit int) int { return limit + limit/4 }

// limiterTime returns a time on CLOCK_MONOTONIC in the form that a rate.Limiter needs.
func limiterTime(monotonicNS int64) time.Time { return time.Unix(0, monotonicNS) }

// nameWeight returns how many additional addresses a long name counts for.
func nameWeight(name string, chain []string) int {
	n := len(name)
	for _, c := range chain {
		n += len(c)
	}
	return n / nameUnit
}

// limit returns the highest limit with which the addresses of all endpoints fit into the room. more has
// endpoints that are about to get more addresses.
func (f *memory) limit(most, room int, more map[endpointKey]int) int {
	sum := 0
	sizes := make([]int, 0, len(f.endpoints))
	for key, e := range f.endpoints {
		sizes = append(sizes, e.size+more[key])
		sum += e.size + more[key]
	}
	if sum <= room {
		return most
	}
	slices.Sort(sizes)
	for i, size := range sizes {
		if each := room / (len(sizes) - i); size > each {
			return max(1, min(most, each))
		}
		room -= size
	}
	return most
}

// limitNow returns the current limit for each endpoint. The caller holds k.mu.
func (k *keeper) limitNow() int {
	if k.memory.size <= k.capacity {
		return k.cfg.MaxEndpointAddresses
	}
	return k.memory.limit(k.cfg.MaxEndpointAddresses, k.capacity, nil)
}

// admit returns relay.ErrShare if an endpoint's share has no room for an answer. The caller holds k.mu.
func (k *keeper) admit(e *endpointMemory, l *pendingAnswer, waiting, limit int) error {
	name, chain := string(l.answer.Name), textsOf(l.answer.Chain)
	more, bytes := nameWeight(name, chain), nameUnit/4+len(name)
	for _, n := range chain {
		bytes += len(n)
	}
	for _, a := range l.answer.Addresses {
		if e.address(name, a.Addr) == nil {
			more++
		}
		bytes += nameUnit / 8
	}
	if e.size+waiting+more > limit {
		k.wakeCollector()
	}
	now := k.clock().monotonicNS
	if e.size+waiting+more > ceiling(limit) || !e.growth.AllowN(limiterTime(now), bytes) {
		if e.refused++; e.refusedNS+int64(overuseWindow) < now || e.refusedNS == 0 {
			k.logger.Warn("a container has used up its share of names and addresses; new answers to it are refused until it holds less",
				"endpoint", e.key.namespace+"/"+e.key.name, "addresses", e.size, "limit", limit)
		}
		e.refusedNS, e.refusedAt = now, limit
		k.metrics.refused.Inc()
		return fmt.Errorf("endpoint %s/%s: %w", e.key.namespace, e.key.name, relay.ErrShare)
	}
	return nil
}

// overuses returns the endpoints that have used up their share, sorted by name.
func (k *keeper) overuses() (out []link.Overuse) {
	k.mu.Lock()
	defer k.mu.Unlock()
	limit, now := k.limitNow(), k.clock().monotonicNS
	for _, e := range k.memory.endpoints {
		refused := e.refusedNS != 0 && now-e.refusedNS < int64(overuseWindow)
		if !refused && e.size <= limit {
			continue
		}
		o := link.Overuse{Namespace: e.key.namespace, Name: e.key.name, Addresses: e.size, Limit: limit, Refused: e.refused}
		if refused {
			o.Limit = min(limit, e.refusedAt)
		}
		out = append(out, o)
	}
	slices.SortFunc(out, func(a, b link.Overuse) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return out
}

// trimAtOnce is how many addresses are closed at once, while answers wait.
const trimAtOnce = 512

// trim closes addresses of each endpoint that is above its limit: the surplus and an eighth of the limit, to make
// room for new ones. It closes those that expire first, and none that is in use. The next round of the collector
// removes them. trim returns whether there were any.
func (k *keeper) trim(now int64, inUse func(*endpointMemory, netip.Addr) bool) (trimmed bool, err error) {
	type candidate struct {
		e       *endpointMemory
		x       *knownAddress
		expires int64
		name    string
	}
	k.mu.Lock()
	limit := k.limitNow()
	var over []*endpointMemory
	for _, e := range k.memory.endpoints {
		if e.size > limit {
			over = append(over, e)
		}
	}
	k.mu.Unlock()
	var errs []error
	for _, e := range over {
		k.mu.Lock()
		surplus := e.size - limit + limit/8
		var open []candidate
		for _, n := range e.names {
			for _, x := range n.addresses {
				switch {
				case x.expires <= now:
					surplus-- // already expired: the next round removes it, or a connection uses it
				case !inUse(e, x.addr):
					open = append(open, candidate{e, x, x.expires, n.name})
				}
			}
		}
		k.mu.Unlock()
		slices.SortFunc(open, func(a, b candidate) int { return cmp.Compare(a.expires, b.expires) })
		for some := range slices.Chunk(open[:max(0, min(surplus, len(open)))], trimAtOnce) {
			trimmed = true
			k.mu.Lock()
			for _, c := range some {
				if e.address(c.name, c.x.addr) == c.x && c.x.expires == c.expires {
					c.x.extend(now)
					k.noteOpenState(e.names[c.name], c.x, now)
					errs = append(errs, k.close(e, c.x.addr))
				}
			}
			k.mu.Unlock()
		}
	}
	return trimmed, errors.Join(errs...)
}

// fit removes addresses that do not fit into the map, which may be smaller than before.
func (k *keeper) fit(ctx context.Context) error {
	k.mu.Lock()
	before, limit := k.memory.size, k.limitNow()
	over := false
	for _, e := range k.memory.endpoints {
		over = over || e.size > limit
	}
	k.mu.Unlock()
	if !over {
		return nil
	}
	// The first round closes the surplus, the second one removes it.
	err := errors.Join(k.collect(ctx), k.collect(ctx))
	k.mu.Lock()
	defer k.mu.Unlock()
	k.logger.Warn("there is not enough room for all known DNS names: those that expire first are removed, and containers have to ask for them again",
		"room", k.capacity, "known", before, "kept", k.memory.size)
	return err
}

// isFull returns whether a map had no room for a row.
func isFull(err error) bool { return errors.Is(err, unix.E2BIG) }
