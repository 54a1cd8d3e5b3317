package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/journal"
)

// runCollector removes expired addresses that are not in use, at regular intervals.
func (k *keeper) runCollector(ctx context.Context) error {
	t := time.NewTicker(k.cfg.CollectInterval)
	defer t.Stop()
	var compactions sync.WaitGroup
	defer compactions.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		case <-k.collectNow:
		}
		began := time.Now()
		if err := k.collect(ctx); err != nil && ctx.Err() == nil {
			k.logger.Warn("expired addresses could not be removed", "error", err)
		}
		// A container at its limit needs the next round, which therefore must not wait for the disk.
		compactions.Go(func() {
			if err := k.compact(); err != nil {
				k.logger.Warn("the journal of DNS answers could not be compacted", "error", err)
			}
		})
		// Pause between two rounds, even if containers need new room all the time.
		if !timing.Sleep(ctx, max(collectPause, collectShare*time.Since(began))) {
			return nil
		}
	}
}

// compactBytes is how much the journal may grow before unneeded records are removed.
const compactBytes = 8 << 20

// compact removes records from the journal that no address needs, unless another call is doing that.
func (k *keeper) compact() error {
	if !k.compacting.TryLock() {
		return nil
	}
	defer k.compacting.Unlock()
	size := k.journal.Size()
	if size < compactBytes || size < 2*k.compacted {
		return nil
	}
	k.writing.Lock() // a batch first adds its records, and then counts the addresses that need them
	k.mu.Lock()
	last, backing := k.backlog.Last(), maps.Clone(k.memory.backing)
	k.mu.Unlock()
	k.writing.Unlock()
	// A record may go only when the one that replaces it is durable. But a full journal needs the room first.
	if err := k.backlog.Flush(); err != nil && !errors.Is(err, journal.ErrFull) {
		return err
	}
	k.journal.Shipped(last)
	err := k.journal.Compact(func(seq uint64) bool { return backing[seq] > 0 })
	k.compacted = k.journal.Size()
	return err
}

const (
	// collectPause is the shortest pause between two rounds. The pause is also at least collectShare times as
	// long as the last round.
	collectPause = 100 * time.Millisecond
	collectShare = 5
)

// liveFlow is a live flow from an endpoint's address to another.
type liveFlow struct{ from, to netip.Addr }

// collect removes the addresses that have expired and that no live connection uses. The kernel allows a new
// connection to an expired address only while there is another one. So if an address is not in use now, it stays unused.
func (k *keeper) collect(ctx context.Context) error {
	k.mu.Lock()
	now := k.clock().monotonicNS
	due := k.needsCollection(now)
	k.mu.Unlock()
	if !due {
		return nil
	}
	live := map[liveFlow][]abi.FlowSlot{}
	pinned, err := k.maps.Reopen()
	if err != nil {
		return err
	}
	err = dataplane.EachFlow(ctx, pinned, func(f datapath.Flow) error {
		if !f.Denied && f.ExpiresIn > 0 {
			ends := liveFlow{f.Src.Addr(), f.Dst.Addr()}
			live[ends] = append(live[ends], abi.FlowSlotOf(f.Protocol, f.Src.Port(), f.Dst.Port()))
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := k.noteFlows(now, live); err != nil {
		k.logger.Warn("some addresses may close although they have connections", "error", err)
	}
	events, err := k.pickExpired(now, live)
	if err != nil {
		return err
	}
	trimmed, err := k.trim(now, func(e *endpointMemory, a netip.Addr) bool { return e.uses(live, a) })
	if err != nil {
		return err
	}
	if trimmed {
		k.wakeCollector()
	}
	for some := range slices.Chunk(events, removeAtOnce) {
		if err := k.remove(some); err != nil {
			return err
		}
	}
	return nil
}

// Answers wait while addresses are chosen or removed. So this is done in parts that take about a millisecond.
const (
	pickAtOnce   = 2048 // names
	removeAtOnce = 128  // events
)

// uses returns whether the endpoint has a live flow to an address.
func (e *endpointMemory) uses(live map[liveFlow][]abi.FlowSlot, a netip.Addr) bool {
	return e.rules != nil && len(live[liveFlow{e.rules.IPv4, a}])+len(live[liveFlow{e.rules.IPv6, a}]) > 0
}

// orphanGrace is how long the addresses of an endpoint are kept when it no longer has rules. The endpoint may
// be deleted, or its policy may soon come back.
const orphanGrace = 5 * time.Minute

func (e *endpointMemory) orphaned(now int64) bool {
	return e.orphanNS != 0 && now-e.orphanNS > int64(orphanGrace) && len(e.names) > 0
}

// needsCollection returns whether an address expires soon, or a name or an endpoint has too many. The caller holds k.mu.
func (k *keeper) needsCollection(now int64) bool {
	limit := k.limitNow()
	for _, e := range k.memory.endpoints {
		if e.size > limit || e.orphaned(now) {
			return true
		}
		for _, n := range e.names {
			if len(n.addresses) > k.cfg.MaxAddresses {
				return true
			}
			for _, x := range n.addresses {
				if x.expires <= now || len(n.classes) > 0 && (k.cfg.IdleGrace > 0 || k.expiresSoon(x, now)) {
					return true
				}
			}
		}
	}
	return false
}

// pickExpired chooses the addresses to remove, as they were before the flows were read. It releases the lock in
// between. stillExpired later keeps addresses that were renewed meanwhile.
func (k *keeper) pickExpired(now int64, live map[liveFlow][]abi.FlowSlot) (events []*eventpb.DnsCollected, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var errs []error
	seen := 0
	for _, e := range k.memory.endpoints {
		inUse := func(a netip.Addr) bool { return e.uses(live, a) }
		for _, n := range e.names {
			if seen++; seen%pickAtOnce == 0 {
				k.mu.Unlock()
				runtime.Gosched()
				k.mu.Lock()
			}
			var gone []netip.Addr
			orphaned := e.orphaned(now)
			for _, x := range n.addresses {
				if orphaned && x.expires > now {
					x.extend(now)
				}
				switch {
				case inUse(x.addr):
					x.lastUsed = now
					errs = append(errs, k.grace(e, n, x, now))
				case x.expires <= now && x.lastUsed+int64(k.cfg.IdleGrace) <= now:
					gone = append(gone, x.addr)
				}
			}
			errs = append(errs, k.expireSurplus(e, n, now, inUse))
			for gone := range slices.Chunk(gone, eventpb.MaxNameAddresses) {
				addresses := make([][]byte, len(gone))
				for i, a := range gone {
					addresses[i] = a.AsSlice()
				}
				events = append(events, &eventpb.DnsCollected{
					Node: k.cfg.Node, Ref: &eventpb.EndpointRef{Namespace: e.key.namespace, Name: e.key.name}, Incarnation: e.key.incarnation,
					Name: n.name, Addresses: addresses,
				})
			}
		}
	}
	return events, errors.Join(errs...)
}

// grace keeps an address that is in use open for IdleGrace. The caller holds k.mu.
func (k *keeper) grace(e *endpointMemory, n *knownName, x *knownAddress, now int64) error {
	until := now + int64(k.cfg.IdleGrace)
	if k.cfg.IdleGrace == 0 || len(n.classes) == 0 || until <= x.expires || !x.extend(until) {
		return nil
	}
	return k.write(e, x.addr)
}

// expireSurplus handles names with more than MaxAddresses open addresses that are not in use. It expires those that
// would expire first, so that they get no new connections. The next round removes them, unless a connection has used
// them meanwhile. The caller holds k.mu.
func (k *keeper) expireSurplus(e *endpointMemory, n *knownName, now int64, inUse func(netip.Addr) bool) error {
	if len(n.addresses) <= k.cfg.MaxAddresses {
		return nil
	}
	var open []*knownAddress
	for _, x := range n.addresses {
		if x.expires > now && !inUse(x.addr) {
			open = append(open, x)
		}
	}
	slices.SortStableFunc(open, func(x, y *knownAddress) int { return cmp.Compare(x.expires, y.expires) })
	var errs []error
	for _, x := range open[:max(len(open)-k.cfg.MaxAddresses, 0)] {
		x.extend(now)
		errs = append(errs, k.write(e, x.addr))
	}
	return errors.Join(errs...)
}

// remove records the removals in the journal, and then removes the addresses. Addresses that an answer has
// renewed meanwhile stay.
func (k *keeper) remove(events []*eventpb.DnsCollected) error {
	k.writing.Lock()
	defer k.writing.Unlock()
	var records [][]byte
	events = k.stillExpired(events)
	for _, c := range events {
		data, err := (&eventpb.Event{Payload: &eventpb.Event_DnsCollected{DnsCollected: c}}).MarshalVT()
		if err != nil {
			return fmt.Errorf("event: %w", err)
		}
		records = append(records, data)
	}
	if len(records) == 0 {
		return nil
	}
	if _, err := k.backlog.Add(records, records); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	var errs []error
	now := k.clock().monotonicNS
	for _, c := range events {
		e := k.memory.endpoints[keyOf(c)]
		for _, a := range addrsOf(c.GetAddresses()) {
			x := e.address(c.GetName(), a)
			switch {
			case x == nil:
			case x.expires > now:
				// It was renewed while the removal was written, so it has to be written again.
				x.journalExpiry = longAgo
				k.refreshes[e.names[c.GetName()]] = true
			default:
				k.noteOpenState(e.names[c.GetName()], x, now)
				k.memory.forget(e, c.GetName(), []netip.Addr{a})
				errs = append(errs, k.write(e, a))
				k.metrics.collected.Inc()
			}
		}
	}
	k.updateGauges()
	return errors.Join(errs...)
}

// stillExpired returns only the addresses that were not renewed since they were chosen.
func (k *keeper) stillExpired(events []*eventpb.DnsCollected) []*eventpb.DnsCollected {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock().monotonicNS
	return slices.DeleteFunc(events, func(c *eventpb.DnsCollected) bool {
		e := k.memory.endpoints[keyOf(c)]
		c.Addresses = slices.DeleteFunc(c.Addresses, func(b []byte) bool {
			a, _ := netip.AddrFromSlice(b)
			x := e.address(c.GetName(), a)
			return x == nil || k.isOpen(e.names[c.GetName()], x, now)
		})
		return len(c.Addresses) == 0
	})
}
