package endpoint

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
)

// maxProbes limits the search for a free address in a range. No node has more endpoints.
const maxProbes = 1 << 20

// maxRouteLookups limits the search for an address that no other network routes.
const maxRouteLookups = 1024

// addresses chooses addresses for endpoints from the node's ranges. The View says which
// ones are in use, so a restart loses nothing. The set held contains the addresses that are
// chosen, but whose event is not in the log yet.
type addresses struct {
	mu    sync.Mutex
	view  func() fsm.View
	node  string
	local *workload.Local
	held  map[netip.Addr]bool
	last  map[netip.Prefix]netip.Addr // where the last search in a range ended
	// first are the node's fixed ranges, one for each enabled family.
	first []netip.Prefix
	// foreign is the last result of [Config.ForeignAddresses], and foreignRoute is [Config.ForeignRoute].
	foreign      map[netip.Addr]string
	foreignRoute func(netip.Addr, netip.Prefix) bool
	ofHost       func(netip.Addr) (bool, error) // [Config.IsHostAddress]
}

func newAddresses(view func() fsm.View, node string, first ...netip.Prefix) *addresses {
	return &addresses{
		view: view, node: node, local: workload.NewLocal(node), held: map[netip.Addr]bool{}, last: map[netip.Prefix]netip.Addr{}, first: first,
	}
}

func (a *addresses) ranges() []netip.Prefix { return workload.Ranges(a.view(), a.node, a.first...) }

func (a *addresses) setForeign(holders map[netip.Addr]string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.foreign = holders
}

// take reserves a free address in the first range that has one. The range first selects the
// family. An address that another network routes is the last choice.
func (a *addresses) take(first netip.Prefix) (addr netip.Addr, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	used, ranges := a.used(), workload.Ranges(a.view(), a.node, first)
	lookups := 0
	routed := func(addr netip.Addr, r netip.Prefix) bool {
		lookups++
		return a.foreignRoute != nil && lookups <= maxRouteLookups && a.foreignRoute(addr, r)
	}
	for _, avoid := range []func(netip.Addr, netip.Prefix) bool{routed, nil} {
		for _, r := range ranges {
			if addr, err := a.takeFrom(r, used, avoid); err != nil || addr.IsValid() {
				return addr, err
			}
		}
	}
	for addr, holder := range a.foreign {
		if slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(addr) }) {
			return netip.Addr{}, withKind(ErrNoAddress, fmt.Errorf("every address of %s is in use, also by another network, such as by %s; restart the containers of that network", listed(ranges), holder))
		}
	}
	return addr, withKind(ErrNoAddress, fmt.Errorf("every address of %s is in use; delete endpoints, or add a range to the node: varve node add-range %s", listed(ranges), a.node))
}

func listed(ranges []netip.Prefix) string { return strings.Trim(fmt.Sprint(ranges), "[]") }

// takeFrom continues where the last search stopped. So a released address stays unused as
// long as possible. avoid may be nil. It returns the zero Addr if no address is free.
func (a *addresses) takeFrom(r netip.Prefix, used func(netip.Addr) bool, avoid func(netip.Addr, netip.Prefix) bool) (netip.Addr, error) {
	addr, ok := a.last[r]
	if !ok {
		addr = a.newestIn(r)
	}
	broadcast := broadcastAddr(r)
	for range min(maxProbes, sizeOf(r)) {
		addr = addr.Next()
		if !r.Contains(addr) || (addr.Is4() && addr == broadcast) {
			addr = workload.Gateway(r).Next()
		}
		if used(addr) || a.held[addr] || addr == workload.Gateway(r) || avoid != nil && avoid(addr, r) {
			continue
		}
		ofHost, err := a.hostHas(addr)
		if err != nil {
			return netip.Addr{}, err
		}
		if !ofHost {
			a.held[addr], a.last[r] = true, addr
			return addr, nil
		}
	}
	return netip.Addr{}, nil
}

// hostHas asks the kernel, because the log has only some addresses of a node, and learns them late.
func (a *addresses) hostHas(addr netip.Addr) (bool, error) {
	if a.ofHost == nil {
		return false, nil
	}
	has, err := a.ofHost(addr)
	if err != nil {
		return false, withKind(ErrIncomplete, fmt.Errorf("address %s: %w", addr, err))
	}
	return has, nil
}

// newestIn returns where the searches of earlier processes probably stopped: at the newest pod in r, or at the gateway.
func (a *addresses) newestIn(r netip.Prefix) netip.Addr {
	newest, id := workload.Gateway(r), uint32(0)
	for _, ep := range a.local.Of(a.view()) {
		for _, addr := range [...]netip.Addr{ep.IPv4, ep.IPv6} {
			if r.Contains(addr) && ep.ID > id && ep.WorkloadUID != "" { // users may have chosen the other addresses
				newest, id = addr, ep.ID
			}
		}
	}
	return newest
}

// claim reserves an address that a user chose.
func (a *addresses) claim(addr netip.Addr) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	ranges := a.ranges()
	if !slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(addr) }) {
		return withKind(ErrInvalid, fmt.Errorf("address %s: not on this node: containers here have addresses of %s; choose one of those, or leave it out to get a free one (`varve node add-range` adds a range)",
			addr, listed(ranges)))
	}
	for _, r := range ranges {
		if addr == workload.Gateway(r) {
			return withKind(ErrExists, fmt.Errorf("address %s: is the address of the gateway; choose another one", addr))
		}
		if addr == r.Addr() || addr.Is4() && addr == broadcastAddr(r) {
			return withKind(ErrExists, fmt.Errorf("address %s: is the first or last address of range %s; choose another one", addr, r))
		}
	}
	if holder, ok := a.foreign[addr]; ok {
		return withKind(ErrExists, fmt.Errorf("address %s: another network has given it to %s; choose another one, or leave it out to get a free one", addr, holder))
	}
	ofHost, err := a.hostHas(addr)
	if err != nil {
		return err
	}
	if ofHost {
		return withKind(ErrExists, fmt.Errorf("address %s: the host has it; choose another one, or leave it out to get a free one", addr))
	}
	if a.held[addr] || a.used()(addr) {
		return withKind(ErrExists, fmt.Errorf("address %s: is in use; choose another one, or leave it out to get a free one", addr))
	}
	a.held[addr] = true
	return nil
}

// release ends a reservation, because the event is in the log or has failed.
func (a *addresses) release(addrs ...netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, addr := range addrs {
		delete(a.held, addr)
	}
}

func (a *addresses) used() func(netip.Addr) bool {
	used := map[netip.Addr]bool{}
	view := a.view()
	for _, ep := range a.local.Of(view) {
		used[ep.IPv4], used[ep.IPv6] = true, true
	}
	for addr := range a.foreign {
		used[addr] = true
	}
	return func(addr netip.Addr) bool {
		_, ofNode := view.NodeWithAddress(addr)
		return ofNode || used[addr]
	}
}

// sizeOf returns the number of addresses in r, or maxProbes if there are more.
func sizeOf(r netip.Prefix) int {
	if host := r.Addr().BitLen() - r.Bits(); host < 20 {
		return 1 << host
	}
	return maxProbes
}

// broadcastAddr returns the highest address of an IPv4 range, its broadcast address.
func broadcastAddr(r netip.Prefix) netip.Addr {
	if !r.Addr().Is4() {
		return netip.Addr{}
	}
	b := r.Addr().As4()
	host := uint32(1)<<(32-r.Bits()) - 1
	binary.BigEndian.PutUint32(b[:], binary.BigEndian.Uint32(b[:])|host)
	return netip.AddrFrom4(b)
}
