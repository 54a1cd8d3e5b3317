package dns

import (
	"cmp"
	"net/netip"
	"slices"

	"golang.org/x/time/rate"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log/eventpb"
)

// endpointKey identifies an endpoint as in events.
type endpointKey struct {
	namespace   string
	name        string
	incarnation uint64
}

// memory has all addresses that the node's endpoints learned from DNS.
type memory struct {
	endpoints map[endpointKey]*endpointMemory
	names     int
	addresses int
	size      int // sum of the sizes of all endpoints
	// backing counts, for each record of the journal, the addresses that need it.
	backing map[uint64]int
}

// endpointMemory has the names and addresses of one endpoint.
type endpointMemory struct {
	key   endpointKey
	rules *endpointRules // nil: it has no rules
	names map[string]*knownName
	// namesByAddr has the names for each address.
	namesByAddr map[netip.Addr][]*knownName

	size      int // used part of its share: addresses, and long names
	growth    *rate.Limiter
	refused   uint64 // answers
	refusedNS int64  // time of the last refused answer, on the monotonic clock; 0: none
	refusedAt int    // its limit at that time

	changes  endpointChanges
	orphanNS int64 // since when it has no rules, on the monotonic clock; 0: it has some
}

// removeIfEmpty removes an endpoint that has no names, rules or changes.
func (f *memory) removeIfEmpty(e *endpointMemory) {
	if len(e.names) == 0 && e.rules == nil && e.changes.empty() {
		delete(f.endpoints, e.key)
	}
}

// grow changes the used part of an endpoint's share.
func (f *memory) grow(e *endpointMemory, by int) {
	e.size += by
	f.size += by
}

// knownName is a DNS name with its addresses.
type knownName struct {
	endpoint  *endpointMemory
	name      string
	addresses knownAddresses
	chain     []string
	weight    int      // nameWeight
	classes   []uint64 // under the rules in force
}

func newMemory() *memory {
	return &memory{endpoints: map[endpointKey]*endpointMemory{}, backing: map[uint64]int{}}
}

// endpoint returns the memory of an endpoint, and adds one if it is missing.
func (f *memory) endpoint(key endpointKey, r *rules) *endpointMemory {
	e := f.endpoints[key]
	if e == nil {
		e = &endpointMemory{key: key, names: map[string]*knownName{}, namesByAddr: map[netip.Addr][]*knownName{}}
		e.growth = rate.NewLimiter(growthPerSecond, growthBurst)
		e.changes.logged = rate.NewLimiter(loggedPerSecond, loggedBurst)
		f.endpoints[key] = e
		e.rules = r.byKey[key]
	}
	return e
}

// observe applies an event, and returns the addresses with a new expiry.
func (f *memory) observe(e *endpointMemory, seq uint64, o *eventpb.DnsObserved, now clock) []netip.Addr {
	n := e.names[o.GetName()]
	if n == nil {
		n = &knownName{endpoint: e, name: o.GetName()}
		n.classes = e.classes(n.name)
		e.names[n.name] = n
		f.names++
	}
	f.grow(e, nameWeight(n.name, o.GetChain())-n.weight)
	n.chain, n.weight = o.GetChain(), nameWeight(n.name, o.GetChain())
	var moved []netip.Addr
	for _, a := range o.GetAddresses() {
		addr, ok := netip.AddrFromSlice(a.GetAddress())
		if !ok {
			continue
		}
		x, made := n.addresses.getOrAdd(addr)
		if made {
			x.seq = seq
			f.backing[seq]++
			e.namesByAddr[addr] = append(e.namesByAddr[addr], n)
			f.addresses++
			f.grow(e, 1)
		}
		if expires := now.monotonic(a.GetExpiresUnixNs()); expires >= x.journalExpiry {
			x.journalExpiry = expires
			f.setBacking(x, seq)
		}
		if x.journalExpiry > x.expires {
			x.extend(x.journalExpiry)
		}
		moved = append(moved, addr)
	}
	return moved
}

// setBacking records that x needs a record of the journal.
func (f *memory) setBacking(x *knownAddress, seq uint64) {
	if x.seq == seq {
		return
	}
	f.releaseBacking(x)
	x.seq = seq
	f.backing[seq]++
}

func (f *memory) releaseBacking(x *knownAddress) {
	if f.backing[x.seq]--; f.backing[x.seq] <= 0 {
		delete(f.backing, x.seq)
	}
}

// forget removes addresses of a name.
func (f *memory) forget(e *endpointMemory, name string, addrs []netip.Addr) {
	n := e.names[name]
	if n == nil {
		return
	}
	for _, addr := range addrs {
		x := n.addresses.get(addr)
		if x == nil {
			continue
		}
		f.releaseBacking(x)
		f.addresses--
		f.grow(e, -1)
		n.addresses.remove(addr)
		if rest := slices.DeleteFunc(e.namesByAddr[addr], func(o *knownName) bool { return o == n }); len(rest) > 0 {
			e.namesByAddr[addr] = rest
		} else {
			delete(e.namesByAddr, addr)
		}
	}
	if len(n.addresses) == 0 {
		f.names--
		f.grow(e, -n.weight)
		delete(e.names, name)
	}
	f.removeIfEmpty(e)
}

// address returns an address of a name, or nil.
func (e *endpointMemory) address(name string, a netip.Addr) *knownAddress {
	if e == nil || e.names[name] == nil {
		return nil
	}
	return e.names[name].addresses.get(a)
}

// classes returns the classes of a name according to the current rules.
func (e *endpointMemory) classes(name string) []uint64 {
	if e.rules == nil {
		return nil
	}
	return e.rules.classes.find([]byte(name))
}

// row returns the row for an address in the map `fqdn`, or false if it needs none. If there are too many
// classes, those that expire first are left out; unfit is their number.
func (e *endpointMemory) row(addr netip.Addr) (v abi.FQDNValue, unfit int, ok bool) {
	if by := e.namesByAddr[addr]; len(by) == 1 && len(by[0].classes) == 1 { // the most common case
		v.Class[0], v.ExpiresSeconds[0] = by[0].classes[0], by[0].addresses.get(addr).mapExpiry
		return v, 0, true
	}
	type pair struct {
		class   uint64
		expires uint32
	}
	var buf [2 * abi.FQDNPairs]pair
	pairs := buf[:0]
	for _, n := range e.namesByAddr[addr] {
		at := n.addresses.get(addr).mapExpiry
		for _, class := range n.classes {
			if i := slices.IndexFunc(pairs, func(p pair) bool { return p.class == class }); i < 0 {
				pairs = append(pairs, pair{class, at})
			} else {
				pairs[i].expires = max(pairs[i].expires, at)
			}
		}
	}
	if len(pairs) > abi.FQDNPairs {
		slices.SortFunc(pairs, func(a, b pair) int { return cmp.Or(cmp.Compare(b.expires, a.expires), cmp.Compare(a.class, b.class)) })
		unfit = len(pairs) - abi.FQDNPairs
		pairs = pairs[:abi.FQDNPairs]
	}
	slices.SortFunc(pairs, func(a, b pair) int { return cmp.Compare(a.class, b.class) })
	for i, p := range pairs {
		v.Class[i], v.ExpiresSeconds[i] = p.class, p.expires
	}
	return v, unfit, len(pairs) > 0
}
