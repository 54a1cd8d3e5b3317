package bpf

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"unsafe"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
)

// holderProbes is HOLDER_PROBES of include/track/share.h.
const holderProbes = 8

// The ring of flows beyond their share gets at most these parts of conntrack and of the links. Each flow can have two links.
const (
	ringOfFlows = 4
	ringOfLinks = 8
)

// setRoom tells the programs how much room there is for all holders together.
func (o *Objects) setRoom(fragments *ebpf.Map) error {
	cpus, err := ebpf.PossibleCPU()
	if err != nil {
		return fmt.Errorf("CPUs: %w", err)
	}
	flows, links := []uint32{o.CT4.MaxEntries(), o.CT6.MaxEntries()}, o.others["nat"].MaxEntries()
	ring := min(o.others["overflow"].MaxEntries(), slices.Max(flows)/ringOfFlows)
	if links != unusedRows {
		ring = min(ring, links/ringOfLinks)
	}
	o.ring.value.Length.Store(ring)
	o.ring.value.LinkRoom.Store(int32(min(links, math.MaxInt32)))
	for family, size := range flows {
		atomic.StoreUint32(&o.shares.value.Room[family], size-min(ring, size/2))
	}
	atomic.StoreUint32(&o.shares.value.Room[abi.RoomFragments], datapath.LRURoom(fragments.MaxEntries(), cpus))
	atomic.StoreUint32(&o.shares.value.Room[abi.RoomEvents], o.Events.MaxEntries())
	return nil
}

// MapUses returns how full each map is that packets fill. It only reads shared memory, and
// needs no system call.
func (o *Objects) MapUses() []datapath.MapUse {
	s := o.shares.value
	load := func(n *int32) int { return max(int(atomic.LoadInt32(n)), 0) }
	return []datapath.MapUse{
		{Map: "ct4", Used: int(atomic.LoadUint32(&s.Flows[0])), Room: int(atomic.LoadUint32(&s.Room[0]))},
		{Map: "ct6", Used: int(atomic.LoadUint32(&s.Flows[1])), Room: int(atomic.LoadUint32(&s.Room[1]))},
		{Map: "fragments", Used: load(&s.Recent.Firsts[0]) + load(&s.Recent.Firsts[1]), Room: int(atomic.LoadUint32(&s.Room[abi.RoomFragments]))},
		{Map: "held", Used: load(&s.Recent.Held[0]) + load(&s.Recent.Held[1]), Room: int(abi.HeldSlots)},
	}
}

// Refusal says that a holder tried to use more than its share.
type Refusal struct {
	Holder   abi.HolderID
	Resource abi.Share
	// Uses is how much it has now, and Limit how much it could have at most, because of
	// what the others use now.
	Uses, Limit int
	// Times is how often it was refused since its interface was created. The number can
	// wrap around.
	Times uint32
}

// Refusals returns the refusals of all holders, including old ones. To find current ones,
// compare Times with an earlier result. It only reads shared memory, and needs no system
// call.
func (o *Objects) Refusals() (all []Refusal) {
	uses := o.MapUses()
	ct4, ct6, fragments, held := uses[0], uses[1], uses[2], uses[3]
	for i := range o.shares.value.Holder {
		h := &o.shares.value.Holder[i]
		id := abi.HolderID(atomic.LoadUint32((*uint32)(&h.ID)))
		if id == 0 {
			continue
		}
		for kind := range abi.ShareCount {
			times := atomic.LoadUint32(&h.Refused[kind])
			if times == 0 {
				continue
			}
			r := Refusal{Holder: id, Resource: kind, Times: times}
			switch kind {
			case abi.ShareFlows:
				r.Uses, r.Limit = share(ct4, atomic.LoadUint32(&h.Flows[0]))
				if used, limit := share(ct6, atomic.LoadUint32(&h.Flows[1])); used > r.Uses {
					r.Uses, r.Limit = used, limit
				}
			case abi.ShareFragments:
				r.Uses, r.Limit = share(fragments, uint32(atomic.LoadInt32(&h.Recent.Firsts[0])+atomic.LoadInt32(&h.Recent.Firsts[1])))
				if r.Uses < r.Limit { // refused because of incomplete datagrams
					r.Uses, r.Limit = abi.PartialRoom/2, abi.PartialRoom/2
				}
			case abi.ShareHeld:
				r.Uses, r.Limit = share(held, uint32(atomic.LoadInt32(&h.Recent.Held[0])+atomic.LoadInt32(&h.Recent.Held[1])))
			case abi.ShareEvents:
				const size = uint32(unsafe.Sizeof(abi.Event{})) + 8 // with its header
				r.Uses, r.Limit = int(atomic.LoadUint32(&h.Events)/size), int(atomic.LoadUint32(&o.shares.value.Room[abi.RoomEvents])/size/2)
			}
			all = append(all, r)
		}
	}
	return all
}

// share returns how many entries of a map a holder has, and its limit. At the limit, the holder has as
// many entries as are still free.
func share(m datapath.MapUse, own uint32) (uses, limit int) {
	uses = max(int(int32(own)), 0)
	return uses, max(m.Room-m.Used+uses, 0) / 2
}

// holderSlot does the same as holder_get() of include/track/share.h. If the holder has no place,
// it takes a free one.
func holderSlot(s *abi.Shares, id abi.HolderID) int {
	place := 0
	for i := range holderProbes {
		place = (int(id) + i) % abi.HolderSlots
		has := (*uint32)(&s.Holder[place].ID)
		if atomic.LoadUint32(has) == uint32(id) || atomic.CompareAndSwapUint32(has, 0, uint32(id)) {
			break
		}
	}
	return place
}

// A Recount corrects the number of flows that count for each holder, for one address
// family. The programs count new flows, but do not subtract removed ones. If two of them
// create the same entry at the same time, both count it.
type Recount struct {
	shares *abi.Shares
	family int
	before [abi.HolderSlots]uint32
	found  [abi.HolderSlots]uint32
}

// Recount begins a count for ct4 (family 0) or ct6 (1). Then pass all existing entries to
// Saw, and call End.
func (o *Objects) Recount(family int) *Recount {
	r := &Recount{shares: o.shares.value, family: family}
	for i := range r.before {
		r.before[i] = atomic.LoadUint32(&r.shares.Holder[i].Flows[family])
	}
	return r
}

// Add counts a flow of a holder.
func (r *Recount) Add(id abi.HolderID) { r.found[holderSlot(r.shares, id)]++ }

// End corrects the counters. A flow that was created during the count may count twice until
// the next one.
func (r *Recount) End() {
	sum := uint32(0)
	for i, found := range r.found {
		atomic.AddUint32(&r.shares.Holder[i].Flows[r.family], found-r.before[i])
		sum += atomic.LoadUint32(&r.shares.Holder[i].Flows[r.family])
	}
	atomic.StoreUint32(&r.shares.Flows[r.family], sum)
}

// ForgetHolders frees the places of interfaces that no endpoint has any more.
func (o *Objects) ForgetHolders() error {
	for i := range o.shares.value.Holder {
		s := &o.shares.value.Holder[i]
		id := abi.HolderID(atomic.LoadUint32((*uint32)(&s.ID)))
		if id == 0 || atomic.LoadUint32(&s.Flows[0])+atomic.LoadUint32(&s.Flows[1]) != 0 {
			continue
		}
		var row abi.EndpointValue
		err := o.Endpoints.Lookup(abi.EndpointKey{Ifindex: id.Ifindex()}, &row)
		if err == nil {
			continue
		}
		if !errors.Is(err, ebpf.ErrKeyNotExist) {
			return fmt.Errorf("map endpoints: %w", err)
		}
		for share := range s.Refused {
			atomic.StoreUint32(&s.Refused[share], 0)
		}
		atomic.StoreUint32((*uint32)(&s.ID), 0)
	}
	return nil
}

// OverflowUse returns the memory with which the programs count the rows of the map nat. It is valid until Close.
func (o *Objects) OverflowUse() *record.OverflowUse { return o.ring.value }
