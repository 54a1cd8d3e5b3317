package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// step says how much a service may get. After a pool has changed, all services take one step before any takes the
// next. So nobody is given an address that another service has had, or asks for.
type step uint8

const (
	stepKeep   step = iota // the addresses that it has
	stepRegain             // also those that it has just lost
	stepWanted             // also those that it asks for
	stepAny                // also free ones
)

// allocator gives services their addresses during one event.
type allocator struct {
	s *State
	c *change
	// full has ranges without a free address. It is valid while no service loses one.
	full map[vip.Range]bool
	// leftOut has the addresses of machines in and between the pools; nil until it is needed. It is valid as long as full.
	leftOut map[netip.Addr]machine
}

func (s *State) allocator(c *change) *allocator {
	return &allocator{s: s, c: c}
}

// allocateForEvent completes the row of a service whose event is applied. old is its previous row.
func (s *State) allocateForEvent(c *change, x, old *Service) {
	if c.restoring {
		return
	}
	if old.Allocation == nil && (tree(s.edge).Len() == 0 || !x.asksPools()) {
		return
	}
	*x = s.allocator(c).allocate(*x, x.LoadBalancerIPs, old.Allocation, stepAny, false)
}

// reallocateAll follows a change of the pools.
func (s *State) reallocateAll(c *change) {
	if c.restoring {
		c.reallocate = true
		return
	}
	var keys []string
	for x := range all(s.services) {
		if x.Allocation != nil || x.asksPools() {
			keys = append(keys, x.Ref.key())
		}
	}
	if len(keys) > 0 {
		s.allocator(c).reallocate(keys, stepKeep, stepRegain, stepWanted, stepAny)
	}
}

// allocateWaiting tries again for the services that lack an address. Call it when one may have become free.
func (s *State) allocateWaiting(c *change) {
	if !c.restoring && tree(s.waiting).Len() > 0 {
		s.allocator(c).reallocate(tree(s.waiting).Keys(), stepWanted, stepAny)
	}
}

// reallocate takes services through some steps, the oldest service first. A row is stored early only if other
// services must see its new addresses; so a service that ends as it began keeps its revision.
func (al *allocator) reallocate(keys []string, steps ...step) {
	regain := slices.Contains(steps, stepRegain)
	rows := make([]Service, len(keys))
	for i, key := range keys {
		x, _ := lookup(al.s.services, key)
		rows[i] = *x
	}
	slices.SortStableFunc(rows, func(a, b Service) int { return cmp.Compare(a.Created, b.Created) })
	for _, step := range steps {
		for i, x := range rows {
			next := al.allocate(x, x.reported(), x.Allocation, step, regain)
			if step < stepAny && next.Allocation != nil && x.Allocation != nil {
				next.Allocation.Reason, next.Allocation.Message = x.Allocation.Reason, x.Allocation.Message
			}
			if next.Allocation.equal(x.Allocation) && slices.Equal(next.LoadBalancerIPs, x.LoadBalancerIPs) {
				continue
			}
			next.Revision = al.c.rev
			rows[i] = next
			al.s.putService(next)
			if slices.ContainsFunc(x.LoadBalancerIPs, func(a netip.Addr) bool { return !slices.Contains(next.LoadBalancerIPs, a) }) {
				al.full, al.leftOut = nil, nil
			}
		}
	}
}

// WaitingServices returns the services that lack an address of a pool, sorted by namespace and name.
func (v View) WaitingServices() (out []*Service) {
	t := v.tables()
	for _, key := range tree(t.waiting).Keys() {
		x, _ := lookup(t.services, key)
		out = append(out, x)
	}
	return out
}

// asksPools reports whether a service gets addresses from pools, if there are any.
func (x *Service) asksPools() bool {
	isLoadBalancer := x.Set.Type == eventpb.ServiceType_LOAD_BALANCER && x.Balanced()
	return isLoadBalancer && len(x.Set.Ports) > 0 && vip.HasClass(x.Set, vip.ClassL2, vip.ClassBGP)
}

// allocate returns a service with the addresses that it gets. It changes neither the state nor its arguments.
func (al *allocator) allocate(x Service, reported []netip.Addr, old *Allocation, upTo step, regain bool) Service {
	old = cmp.Or(old, new(Allocation))
	r := applicant{allocator: al, x: &x, Allocation: Allocation{Reported: reported}}
	for _, lost := range old.Released {
		if slices.Contains(reported, lost.Addr) || lost.regainable(al.c.now) {
			r.Released = append(r.Released, lost)
		}
	}
	served := x.asksPools() && tree(al.s.poolsByAge).Len() > 0
	wanted, invalid := vip.Wanted(x.Set)
	r.wanted = wanted
	for _, had := range old.Pooled {
		switch {
		case al.s.poolAt(had.Addr) == nil:
			r.Released = append(r.Released, AllocatedAddress{had.Addr, al.c.rev, al.c.now, had.Adopted})
		case served && r.suits(had.Addr) && r.obstacle(had.Addr, true, had.Adopted) == nil:
			r.Pooled = append(r.Pooled, had)
		default:
			r.release(had.Addr)
		}
	}
	if served && regain && upTo >= stepRegain {
		r.regain()
	}
	r.adopt(served)
	switch {
	case !served || upTo < stepWanted:
	case invalid != nil:
		r.lacks("invalid_ip", "%v", invalid)
	case len(wanted) > 0:
		r.takeWanted()
	case upTo == stepAny:
		r.takeAny()
	}
	return r.finish(served)
}

// applicant is a service while it gets its addresses.
type applicant struct {
	*allocator
	Allocation
	x      *Service
	wanted []netip.Addr
	others []netip.Addr // reported addresses that no pool has
}

func (r *applicant) finish(served bool) Service {
	x, addrs := *r.x, r.others
	slices.SortFunc(r.Pooled, func(a, b AllocatedAddress) int { return a.Addr.Compare(b.Addr) })
	for _, p := range r.Pooled {
		addrs = append(addrs, p.Addr)
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	if !slices.Equal(addrs, x.LoadBalancerIPs) {
		x.Set, x.LoadBalancerIPs = proto.CloneOf(x.Set), addrs
		x.Set.LoadBalancerIps = rawAddrs(addrs)
	}
	r.Released = append([]AllocatedAddress(nil), r.Released[max(0, len(r.Released)-maxReleased):]...) // nil if empty, as after a snapshot
	x.Allocation = nil
	if served || len(r.Released) > 0 {
		x.Allocation = new(r.Allocation)
	}
	return x
}

func (r *applicant) lacks(reason, format string, args ...any) {
	if r.Reason == "" {
		r.Reason, r.Message = reason, truncateReason(fmt.Sprintf(format, args...))
	}
}

func (r *applicant) take(a netip.Addr, adopted bool) {
	if len(r.Pooled)+len(r.others) >= maxServiceAddresses {
		r.lacks("invalid_ip", "a service has at most %d addresses; ask for fewer", maxServiceAddresses)
		return
	}
	r.Pooled = append(r.Pooled, AllocatedAddress{a, r.c.rev, r.c.now, adopted})
	r.Released = slices.DeleteFunc(r.Released, func(lost AllocatedAddress) bool { return lost.Addr == a })
}

// release gives up an address for good.
func (r *applicant) release(a netip.Addr) {
	if indexOfAddress(r.Released, a) < 0 {
		r.Released = append(r.Released, AllocatedAddress{Addr: a, Revision: r.c.rev})
	}
}

func sameFamily(a netip.Addr) func(netip.Addr) bool {
	return func(o netip.Addr) bool { return a.Is4() == o.Is4() }
}

// hasPooled reports whether the service has an address of a pool in the family of a.
func (r *applicant) hasPooled(a netip.Addr) bool {
	return slices.ContainsFunc(r.Pooled, func(p AllocatedAddress) bool { return p.Addr.Is4() == a.Is4() })
}

// suits reports whether an address is in a pool, of a family of the service, and among those that it asks for, if any.
func (r *applicant) suits(a netip.Addr) bool {
	isWanted := len(r.wanted) == 0 || slices.Contains(r.wanted, a)
	return r.s.poolAt(a) != nil && slices.ContainsFunc(r.x.ClusterIPs, sameFamily(a)) && isWanted
}

// obstacle returns a service with which this one cannot share an address, or nil.
//
// If it has the address already, only services count that have it from a pool: nobody can take it away by naming it.
// Services that brought the same address with them need no sharing key.
func (r *applicant) obstacle(a netip.Addr, has, adopted bool) *Service {
	for _, o := range r.s.servicesWith(a) {
		theirs, pooled := o.Pooled(a)
		switch {
		case o.Ref == r.x.Ref, has && !pooled:
		case adopted && theirs.Adopted && !vip.PortsCollide(r.x.Set, o.Set):
		case !pooled || vip.SharingProblem(r.x.Set, o.Set) != "":
			return o
		}
	}
	return nil
}

// regain takes back addresses that the service has just lost, and gives up those that it got in their place.
func (r *applicant) regain() {
	for _, lost := range slices.Clone(r.Released) {
		mayHave := lost.regainable(r.c.now) && r.suits(lost.Addr) && !r.isLeftOut(lost.Addr)
		if !mayHave || r.obstacle(lost.Addr, false, lost.Adopted) != nil {
			continue
		}
		r.Pooled = slices.DeleteFunc(r.Pooled, func(p AllocatedAddress) bool {
			gotSince := p.Revision >= lost.Revision && p.Revision < r.c.rev
			substitute := len(r.wanted) == 0 && p.Addr.Is4() == lost.Addr.Is4() && gotSince
			if substitute {
				r.release(p.Addr)
			}
			return substitute
		})
		r.take(lost.Addr, lost.Adopted)
	}
}

// adopt sorts the reported addresses into those that the service now has from a pool, those that somebody else has
// given it, and those that it cannot keep.
func (r *applicant) adopt(served bool) {
	before := applicant{Allocation: Allocation{Pooled: slices.Clone(r.Pooled)}}
	for _, a := range r.Reported {
		switch {
		case indexOfAddress(r.Pooled, a) >= 0, indexOfAddress(r.Released, a) >= 0:
		case before.hasPooled(a) && !slices.Contains(r.wanted, a), len(r.Pooled)+len(r.others) >= maxServiceAddresses:
			r.release(a)
		case !served || r.s.poolAt(a) == nil:
			r.others = append(r.others, a)
		case r.suits(a) && !r.isLeftOut(a) && r.obstacle(a, true, true) == nil:
			r.take(a, true)
		default:
			r.release(a)
		}
	}
}

// takeWanted takes the addresses that the service asks for. They replace others of their family.
func (r *applicant) takeWanted() {
	for _, a := range r.wanted {
		if indexOfAddress(r.Pooled, a) >= 0 || slices.Contains(r.others, a) {
			continue
		}
		switch pool, other := r.s.poolAt(a), r.obstacle(a, false, false); {
		case !slices.ContainsFunc(r.x.ClusterIPs, sameFamily(a)):
			r.lacks("invalid_ip", "it asks for %s, but has no cluster IP of that family; change spec.ipFamilies, or the address", a)
		case pool == nil:
			r.lacks("no_pool", "it asks for %s, which no pool has; add the address to a pool, or ask for another", a)
		case !vip.SelectsService(pool.Set.Pool.ServiceSelector, r.x.Set):
			r.lacks("pool_selector_mismatch", "it asks for %s, but %s does not select it; change its labels, or the pool's serviceSelector", a, pool)
		case pool.Set.Pool.Disabled:
			r.lacks("pool_disabled", "it asks for %s, but %s is disabled; enable the pool, or ask for another address", a, pool)
		case r.isLeftOut(a):
			r.lacks("already_allocated", "it asks for %s, which %s has; ask for another address", a, r.leftOut[a])
		case r.s.ownerOf(a) != "" && !r.s.keptFromOwner(a):
			r.lacks("already_allocated", "it asks for %s, which %s has; ask for another address", a, r.s.ownerOf(a))
		case other != nil:
			r.lacks("already_allocated", "it asks for %s, which the service %s has; %s", a, other.Ref,
				cmp.Or(vip.SharingProblem(r.x.Set, other.Set), "ask for another address"))
		default:
			r.others = slices.DeleteFunc(r.others, func(o netip.Addr) bool {
				replaced := o.Is4() == a.Is4() && !slices.Contains(r.wanted, o)
				if replaced {
					r.release(o)
				}
				return replaced
			})
			r.take(a, false)
		}
	}
}

// takeAny takes one address for each family in which the service has none.
func (r *applicant) takeAny() {
	var withoutPool []string
	for _, like := range r.x.ClusterIPs {
		if r.hasPooled(like) || slices.ContainsFunc(r.others, sameFamily(like)) {
			continue
		}
		family := "IPv6"
		if like.Is4() {
			family = "IPv4"
		}
		if ranges := r.rangesFor(like); isEmpty(ranges) {
			withoutPool = append(withoutPool, family)
		} else if a, ok := r.find(ranges); ok {
			r.take(a, false)
		} else {
			r.lacks("out_of_ips", "the pools that select it have no free %s address; add a block to one of them", family)
		}
	}
	if len(withoutPool) > 0 && (len(r.Pooled)+len(r.others) == 0 || r.x.Set.Annotations[vip.KeyFamilyPolicy] != "") {
		r.lacks("no_pool", "no enabled pool with %s addresses selects it; add one, or change a pool's serviceSelector", withoutPool[0])
	}
}

// rangesFor yields the ranges from which the service may get an address in the family of another, the oldest pool first.
func (r *applicant) rangesFor(like netip.Addr) iter.Seq[vip.Range] {
	return func(yield func(vip.Range) bool) {
		if _, ok := r.s.poolSpan(like); !ok {
			return
		}
		for p := range r.s.oldestPools() {
			if p.Set.Pool.Disabled || !vip.SelectsService(p.Set.Pool.ServiceSelector, r.x.Set) {
				continue
			}
			for _, block := range p.ranges {
				if block.First.Is4() == like.Is4() && !yield(block) {
					return
				}
			}
		}
	}
}

func isEmpty(ranges iter.Seq[vip.Range]) bool {
	for range ranges {
		return false
	}
	return true
}

// find returns an address that the service can share, or else the first free one.
func (r *applicant) find(ranges iter.Seq[vip.Range]) (netip.Addr, bool) {
	if vip.SharingKey(r.x.Set) != "" {
		for block := range ranges {
			for a := range r.s.claimedIn(block) {
				if r.obstacle(a, false, false) == nil {
					return a, true
				}
			}
		}
	}
	for block := range ranges {
		if r.full[block] {
			continue
		}
		if a, ok := r.s.lowestFree(block, r.isLeftOut); ok {
			return a, true
		}
		if r.full == nil {
			r.full = map[vip.Range]bool{}
		}
		r.full[block] = true
	}
	return netip.Addr{}, false
}
