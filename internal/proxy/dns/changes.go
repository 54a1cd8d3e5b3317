package dns

import (
	"cmp"
	"context"
	"net/netip"
	"runtime"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// Opened and closed addresses wait here until the agent has made events of them. This need not be durable: if
// the agent has missed changes, it gets all open addresses, and compares them with the log.
const (
	// changesBytes is how many bytes of changed names may wait for one endpoint. If there are more, for
	// example because no agent runs, the agent later gets all open addresses, but not those that opened and
	// closed meanwhile.
	changesBytes = 256 << 10
	// loggedBurst is how many bytes of names an endpoint may add to the log at once, and loggedPerSecond how
	// many a second after that. Further changes wait, so the log gets them later.
	loggedBurst     = 512 << 10
	loggedPerSecond = 256
	// addressBytes is the size of an address in an event.
	addressBytes = 18
	// changesRetry is the pause before a waiting endpoint is checked again.
	changesRetry = time.Second
)

// endpointChanges has the changes of an endpoint that the agent does not have yet.
type endpointChanges struct {
	names map[string]*nameChange
	bytes int // of names
	// whole: changes were dropped because there were too many, so all open addresses must be sent.
	whole    bool
	lastSent uint64 // number of the newest change that the agent has
	// logged limits the bytes that the endpoint adds to the log.
	logged *rate.Limiter
}

// nameChange has changes of a name, in addition to its open addresses.
type nameChange struct {
	chain []string
	// transient are addresses that opened and closed again before the agent got them.
	transient []netip.Addr
}

func (c *endpointChanges) empty() bool { return len(c.names) == 0 && !c.whole }

// noteOpenState records whether an address has opened or closed. The caller holds k.mu.
func (k *keeper) noteOpenState(n *knownName, x *knownAddress, now int64) {
	open := k.isOpen(n, x, now)
	if open == x.open {
		return
	}
	k.changed++
	c := &n.endpoint.changes
	x.open = open
	if open {
		x.opened = k.changed
	}
	if c.whole {
		return
	}
	change := c.names[n.name]
	if change == nil {
		if c.names == nil {
			c.names = map[string]*nameChange{}
		}
		change = &nameChange{}
		c.names[n.name] = change
		c.bytes += len(n.name) + addressBytes
	}
	change.chain = n.chain
	if !open && x.opened > c.lastSent {
		change.transient = append(change.transient, x.addr)
		c.bytes += addressBytes
	}
	if c.bytes > changesBytes {
		c.names, c.bytes, c.whole = nil, 0, true
	}
	timing.Wake(k.changesWait)
}

// sweep calls settle for all addresses, to notice expired ones. It releases the lock at short intervals, so that
// answers need not wait long.
func (k *keeper) sweep() {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock().monotonicNS
	seen := 0
	for _, e := range k.memory.endpoints {
		switch {
		case e.rules != nil:
			e.orphanNS = 0
		case e.orphanNS == 0:
			e.orphanNS = now
		}
		for _, n := range e.names {
			if seen++; seen%pickAtOnce == 0 {
				k.mu.Unlock()
				runtime.Gosched()
				k.mu.Lock()
			}
			for _, x := range n.addresses {
				k.noteOpenState(n, x, now)
			}
		}
	}
}

// changedNames returns the changed names of an endpoint, or all of them.
func (k *keeper) changedNames(e *endpointMemory, whole bool, now int64) link.Names {
	out := link.Names{Whole: whole || e.changes.whole, DnsNames: &eventpb.DnsNames{
		Ref: &eventpb.EndpointRef{Namespace: e.key.namespace, Name: e.key.name}, Incarnation: e.key.incarnation,
	}}
	names := map[string]bool{}
	for name := range e.changes.names {
		names[name] = true
	}
	if out.Whole {
		for name := range e.names {
			names[name] = true
		}
	}
	for name := range names {
		x := &eventpb.DnsName{Name: name}
		if change := e.changes.names[name]; change != nil {
			x.Chain = change.chain
			slices.SortFunc(change.transient, netip.Addr.Compare)
			for _, a := range slices.Compact(change.transient) {
				x.Closed = append(x.Closed, a.AsSlice())
			}
		}
		if n := e.names[name]; n != nil {
			x.Chain = n.chain
			for _, a := range n.addresses {
				if k.isOpen(n, a, now) {
					x.Opened = append(x.Opened, a.addr.AsSlice())
				}
			}
		}
		out.Names = append(out.Names, x)
	}
	slices.SortFunc(out.Names, func(a, b *eventpb.DnsName) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// changesAfter returns the changes after the answer with the number after. If that is not the number of the last
// answer, it returns all open addresses. It returns nil if there is nothing new.
func (k *keeper) changesAfter(after uint64) *link.Changes {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock().monotonicNS
	out := &link.Changes{Whole: after == 0 || after != k.answered}
	for _, e := range k.memory.endpoints {
		c := &e.changes
		if !out.Whole && (c.empty() || c.logged.TokensAt(limiterTime(now)) <= 0) {
			continue
		}
		names := k.changedNames(e, out.Whole, now)
		if !out.Whole {
			for _, n := range names.Names {
				c.logged.ReserveN(limiterTime(now), min(n.SizeVT(), loggedBurst)) // a debt delays the next changes
			}
		}
		out.Endpoints = append(out.Endpoints, names)
		c.names, c.bytes, c.whole, c.lastSent = nil, 0, false, k.changed
		k.memory.removeIfEmpty(e)
	}
	if !out.Whole && len(out.Endpoints) == 0 {
		return nil
	}
	// Each answer has a new number, so that a lost answer is noticed.
	k.changed++
	k.answered, out.Last = k.changed, k.changed
	slices.SortFunc(out.Endpoints, func(a, b link.Names) int {
		return cmp.Or(cmp.Compare(a.Ref.Namespace, b.Ref.Namespace), cmp.Compare(a.Ref.Name, b.Ref.Name), cmp.Compare(a.Incarnation, b.Incarnation))
	})
	return out
}

// Changes implements link.Proxy.
func (p *Proxy) Changes(ctx context.Context, after uint64, linger time.Duration) (*link.Changes, error) {
	k := p.keeper
	for wait := after != 0; ; wait = true {
		if wait {
			select {
			case <-ctx.Done():
				return nil, nil
			case <-k.changesWait:
				timing.Sleep(ctx, linger)
			case <-time.After(changesRetry):
			}
		}
		if c := k.changesAfter(after); c != nil {
			return c, nil
		}
	}
}
