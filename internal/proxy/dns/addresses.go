package dns

import (
	"net/netip"
	"slices"
)

// knownAddress is an address of a name.
type knownAddress struct {
	addr netip.Addr

	// Times are nanoseconds of the monotonic clock.

	expires       int64
	mapExpiry     uint32 // the expiry in the maps' format
	journalExpiry int64  // the expiry in the journal
	seq           uint64
	lastUsed      int64 // when a live connection was last seen after the address had expired

	open   bool   // whether it was open at the last call of keeper.settle
	opened uint64 // number of the change that opened it
}

// extend changes the expiry, and returns whether the value in the maps changes, too.
func (x *knownAddress) extend(expires int64) bool {
	before := x.mapExpiry
	x.expires, x.mapExpiry = expires, deadline(expires)
	return x.mapExpiry != before
}

// knownAddresses has the addresses of a name, sorted. Most names have one or two, for which a Go map would
// need four times the memory.
type knownAddresses []*knownAddress

// find returns the index of an address, or where to insert it.
func (s knownAddresses) find(a netip.Addr) (int, bool) {
	return slices.BinarySearchFunc(s, a, func(x *knownAddress, a netip.Addr) int { return x.addr.Compare(a) })
}

// get returns an address, or nil.
func (s knownAddresses) get(a netip.Addr) *knownAddress {
	if i, ok := s.find(a); ok {
		return s[i]
	}
	return nil
}

// getOrAdd returns an address, and adds it if it is missing.
func (s *knownAddresses) getOrAdd(a netip.Addr) (x *knownAddress, made bool) {
	i, ok := s.find(a)
	if !ok {
		*s = slices.Insert(*s, i, &knownAddress{addr: a, expires: longAgo, journalExpiry: longAgo, lastUsed: longAgo})
	}
	return (*s)[i], !ok
}

// remove removes an address.
func (s *knownAddresses) remove(a netip.Addr) {
	if i, ok := s.find(a); ok {
		*s = slices.Delete(*s, i, i+1)
	}
}
