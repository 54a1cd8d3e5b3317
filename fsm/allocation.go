package fsm

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Allocation is what pools have to do with a service of type LoadBalancer. The service's LoadBalancerIPs are those
// in Pooled, and those in Reported that somebody else has given it. It is immutable.
type Allocation struct {
	// Reported are the addresses that the service's last event has named, ascending.
	Reported []netip.Addr
	// Pooled are its addresses from pools, ascending.
	Pooled []AllocatedAddress
	// Released are addresses that it has lost, the oldest first. One is remembered while it is still reported, or
	// while the service may get it back. TimeNS is set only if its pool has lost it.
	Released []AllocatedAddress
	// Reason is a code such as "out_of_ips" if it lacks an address, and else empty. Message says why, and what to do.
	Reason, Message string
}

// AllocatedAddress is an address, and the event with which a service got or lost it.
type AllocatedAddress struct {
	Addr     netip.Addr
	Revision log.Revision
	TimeNS   int64
	// Adopted says that the service had the address before a pool had it.
	Adopted bool
}

// rememberReleasedNS is how long a service gets a lost address back if a pool has it again. So moving a block from one
// pool to another, which takes two events, renumbers nothing.
const rememberReleasedNS = 60e9

func (a AllocatedAddress) regainable(now int64) bool {
	return a.TimeNS != 0 && now-a.TimeNS < rememberReleasedNS
}

// maxReleased limits Allocation.Released.
const maxReleased = 2 * maxServiceAddresses

func indexOfAddress(list []AllocatedAddress, a netip.Addr) int {
	return slices.IndexFunc(list, func(x AllocatedAddress) bool { return x.Addr == a })
}

// reported returns the addresses that the service's last event has named.
func (x *Service) reported() []netip.Addr {
	if x.Allocation != nil {
		return x.Allocation.Reported
	}
	return x.LoadBalancerIPs
}

// Pooled finds an address that the service has from a pool.
func (x *Service) Pooled(a netip.Addr) (AllocatedAddress, bool) {
	if x.Allocation != nil {
		if i := indexOfAddress(x.Allocation.Pooled, a); i >= 0 {
			return x.Allocation.Pooled[i], true
		}
	}
	return AllocatedAddress{}, false
}

func (a *Allocation) equal(o *Allocation) bool {
	if a == nil || o == nil {
		return a == o
	}
	sameAddresses := slices.Equal(a.Reported, o.Reported) && slices.Equal(a.Pooled, o.Pooled) && slices.Equal(a.Released, o.Released)
	return sameAddresses && a.Reason == o.Reason && a.Message == o.Message
}

// PB returns the allocation as a snapshot has it; nil for nil.
func (a *Allocation) PB() *eventpb.Allocation {
	if a == nil {
		return nil
	}
	list := func(addrs []AllocatedAddress) (out []*eventpb.AllocatedAddress) {
		for _, x := range addrs {
			out = append(out, &eventpb.AllocatedAddress{
				Address:    x.Addr.AsSlice(),
				Revision:   uint64(x.Revision),
				TimeUnixNs: x.TimeNS,
				Adopted:    x.Adopted,
			})
		}
		return out
	}
	return &eventpb.Allocation{
		Reported: rawAddrs(a.Reported),
		Pooled:   list(a.Pooled),
		Released: list(a.Released),
		Reason:   a.Reason,
		Message:  a.Message,
	}
}

func rawAddrs(addrs []netip.Addr) (out [][]byte) {
	for _, a := range addrs {
		out = append(out, a.AsSlice())
	}
	return out
}

// allocationOf is the inverse of [Allocation.PB].
func allocationOf(pb *eventpb.Allocation) (*Allocation, error) {
	if pb == nil {
		return nil, nil
	}
	reported, err := parseAddrs(pb.Reported, maxServiceAddresses)
	list := func(addrs []*eventpb.AllocatedAddress) (out []AllocatedAddress) {
		for _, x := range addrs {
			a, bad := parseAddr(x.Address)
			out, err = append(out, AllocatedAddress{a, log.Revision(x.Revision), x.TimeUnixNs, x.Adopted}), errors.Join(err, bad)
		}
		return out
	}
	a := &Allocation{Reported: reported, Pooled: list(pb.Pooled), Released: list(pb.Released), Reason: pb.Reason, Message: pb.Message}
	if err != nil {
		return nil, fmt.Errorf("allocation: %w", err)
	}
	return a, nil
}

// appendAllocation appends nothing for nil, so that logs without pools keep their digests. The zero byte cannot begin a
// field of the message before it.
func appendAllocation(b []byte, a *Allocation) []byte {
	if a == nil {
		return b
	}
	encoded, _ := log.MarshalMessage(a.PB()) // it fails only for text that is not UTF-8
	return append(append(b, 0), encoded...)
}
