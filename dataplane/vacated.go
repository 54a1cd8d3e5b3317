package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
)

// vacated makes sure that an endpoint gets no flows of an earlier one with its address, on this node or on another.
// The flags of a row in the ipcache say which endpoint has the address. Before they change, the address is written to
// a pinned map, and it stays there until its flows are ended. So it does not matter when the agent dies.
//
// To end flows, all flows must be read. So that is done in the background, for many addresses at once, and a change
// waits for it only if it gives one of them to another endpoint. An address may also come back to the same endpoint:
// after the log was set back, or if a released container is adopted again. Such an address keeps its flows.
//
// The methods do nothing for a nil *vacated.
type vacated struct {
	pinned   Map[abi.Addr, uint32]
	endFlows func(lastOwners) error
	log      *slog.Logger

	ending sync.Mutex // held while flows are ended; lock it before mu

	mu      sync.Mutex
	owners  lastOwners  // the rows of pinned
	deleted addrSet     // those whose endpoint will not come back
	taken   addrSet     // those that another endpoint has now
	timer   *time.Timer // nil: the background has nothing to do
	resume  time.Time   // when the background may read the flows again
	closed  bool
}

type addrSet map[abi.Addr]bool

// lastOwners has the flags of the last endpoint of each address.
type lastOwners = map[abi.Addr]uint32

// After the background has ended flows, it pauses restFactor times as long as that took, and at least leastRest.
const (
	restFactor = 50
	leastRest  = time.Second
)

func openVacated(pinned Map[abi.Addr, uint32], endFlows func(lastOwners) error, log *slog.Logger) (*vacated, error) {
	rows, err := pinned.Rows(context.Background())
	return &vacated{pinned: pinned, endFlows: endFlows, log: log, owners: rows, deleted: addrSet{}, taken: addrSet{}}, err
}

// note records the addresses that lose their endpoint by c, which is not written yet. byEvents says that c follows from
// new events, and not from another state.
func (v *vacated) note(c *change, byEvents bool) error {
	if v == nil {
		return nil
	}
	for p, old := range c.oldPrefixes {
		if old.Flags == 0 || old.Flags == c.newPrefixes[p].Flags {
			continue
		}
		deleted := byEvents && old.Flags&abi.IPCacheAdopted == 0
		err := v.add(p.Addr, old.Flags, deleted)
		if errors.Is(err, datapath.ErrMapFull) {
			if err = v.end(func() lastOwners { return maps.Clone(v.owners) }); err == nil {
				err = v.add(p.Addr, old.Flags, deleted)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (v *vacated) add(a abi.Addr, owner uint32, deleted bool) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if _, known := v.owners[a]; !known {
		if _, err := v.pinned.Put([]abi.Addr{a}, []uint32{owner}); err != nil {
			return err
		}
		v.owners[a] = owner
	}
	if deleted {
		v.deleted[a] = true
	}
	return nil
}

// settle ends the flows of the addresses that c has given to another endpoint. now has the rows after c. With all, it
// also looks at the addresses that c does not change. After an error, the next call tries again.
func (v *vacated) settle(c *change, now *prefixRows, all bool) error {
	if v == nil {
		return nil
	}
	v.mu.Lock()
	var back []abi.Addr
	check := func(a abi.Addr) {
		last, known := v.owners[a]
		if !known {
			return
		}
		switch row, _ := now.get(prefix{PrefixLen: fullLength, Addr: a}); row.Flags {
		case 0:
		case last:
			back = append(back, a)
		default:
			v.taken[a] = true
		}
	}
	for p := range c.newPrefixes {
		check(p.Addr)
	}
	if all {
		for a := range v.owners {
			check(a)
		}
	}
	err, urgent := v.remove(back), len(v.taken) > 0
	v.schedule()
	v.mu.Unlock()
	if err != nil || !urgent {
		return err
	}
	return v.end(v.due)
}

// due returns the addresses whose flows must end. The caller must hold v.mu.
func (v *vacated) due() lastOwners {
	all := lastOwners{}
	for _, set := range []addrSet{v.deleted, v.taken} {
		for a := range set {
			all[a] = v.owners[a]
		}
	}
	return all
}

// end ends the flows of the addresses that choose returns, and forgets these addresses. choose runs under v.mu.
func (v *vacated) end(choose func() lastOwners) error {
	v.ending.Lock()
	defer v.ending.Unlock()
	v.mu.Lock()
	addrs, closed := choose(), v.closed
	v.mu.Unlock()
	if closed || len(addrs) == 0 {
		return nil
	}
	began := time.Now()
	err := v.endFlows(addrs)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.resume = time.Now().Add(max(leastRest, restFactor*time.Since(began)))
	if err != nil {
		return fmt.Errorf("end the flows of deleted endpoints: %w", err)
	}
	return v.remove(slices.Collect(maps.Keys(addrs)))
}

// remove forgets addresses. The caller must hold v.mu.
func (v *vacated) remove(addrs []abi.Addr) error {
	if err := v.pinned.Delete(addrs); err != nil {
		return err
	}
	for _, a := range addrs {
		delete(v.owners, a)
		delete(v.deleted, a)
		delete(v.taken, a)
	}
	return nil
}

// schedule starts the background if it has work. The caller must hold v.mu.
func (v *vacated) schedule() {
	if v.timer != nil || v.closed || len(v.deleted) == 0 {
		return
	}
	v.timer = time.AfterFunc(time.Until(v.resume), func() {
		if err := v.end(v.due); err != nil {
			v.log.Warn("some flows are left; it is tried again", "error", err)
		}
		v.mu.Lock()
		defer v.mu.Unlock()
		v.timer = nil
		v.schedule()
	})
}

// close returns when the background uses no map any more.
func (v *vacated) close() {
	if v == nil {
		return
	}
	v.ending.Lock()
	defer v.ending.Unlock()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.closed = true
	if v.timer != nil {
		v.timer.Stop()
	}
}
