package fsm

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func setEdge(kind eventpb.EdgeKind, name string, set *eventpb.EdgeSet) *eventpb.Event {
	set.Ref = &eventpb.EdgeRef{Kind: kind, Name: name}
	return admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}}, nil)
}

// setPool takes each block as CIDR, as FIRST-LAST, or as one address.
func setPool(name string, blocks ...string) *eventpb.Event {
	pool := new(eventpb.AddressPool)
	for _, b := range blocks {
		if start, stop, _ := strings.Cut(b, "-"); strings.Contains(b, "/") {
			pool.Blocks = append(pool.Blocks, &eventpb.AddressBlock{Cidr: b})
		} else {
			pool.Blocks = append(pool.Blocks, &eventpb.AddressBlock{Start: start, Stop: stop})
		}
	}
	return setEdge(eventpb.EdgeKind_ADDRESS_POOL, name, &eventpb.EdgeSet{Pool: pool})
}

func changedPool(e *eventpb.Event, change func(*eventpb.AddressPool)) *eventpb.Event {
	change(e.GetEdgeSet().Pool)
	return e
}

func disabled(p *eventpb.AddressPool) { p.Disabled = true }

func onlyFor(service string) func(*eventpb.AddressPool) {
	return func(p *eventpb.AddressPool) {
		p.ServiceSelector = &eventpb.Selector{Requirements: []*eventpb.Requirement{
			{Key: "io.kubernetes.service.name", Operator: eventpb.Requirement_IN, Values: []string{service}},
		}}
	}
}

func deletePool(name string) *eventpb.Event {
	ref := &eventpb.EdgeRef{Kind: eventpb.EdgeKind_ADDRESS_POOL, Name: name}
	return admin(&eventpb.Event{Payload: &eventpb.Event_EdgeDeleted{EdgeDeleted: &eventpb.EdgeDeleted{Ref: ref}}}, nil)
}

func move(node string, addresses ...string) *eventpb.Event {
	m := &eventpb.AddressMove{Node: node, Reason: "a test says so"}
	for _, a := range addresses {
		m.Addresses = append(m.Addresses, ip(a))
	}
	return admin(&eventpb.Event{
		Payload: &eventpb.Event_AddressesMoved{AddressesMoved: &eventpb.AddressesMoved{Moves: []*eventpb.AddressMove{m}}},
	}, nil)
}

type serviceOption = func(*eventpb.ServiceSet)

// balanced returns a service of type LoadBalancer with IPv4 and port 80. Its name may begin with a namespace.
func balanced(name string, options ...serviceOption) *eventpb.Event {
	set := &eventpb.ServiceSet{
		Ref: serviceRef(name), Type: eventpb.ServiceType_LOAD_BALANCER, Ipv4FromPool: true,
		Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}}, Annotations: map[string]string{},
	}
	if namespace, rest, ok := strings.Cut(name, "/"); ok {
		set.Ref = &eventpb.ServiceRef{Namespace: namespace, Name: rest}
	}
	for _, o := range options {
		o(set)
	}
	return setService(set)
}

func has(addresses ...string) serviceOption {
	return func(s *eventpb.ServiceSet) {
		for _, a := range addresses {
			s.LoadBalancerIps = append(s.LoadBalancerIps, ip(a))
		}
	}
}

func field(key, value string) serviceOption {
	return func(s *eventpb.ServiceSet) { s.Annotations[key] = value }
}

func annotate(name, value string) serviceOption { return field(vip.AnnotationPrefix+name, value) }

func onPort(port uint32) serviceOption { return func(s *eventpb.ServiceSet) { s.Ports[0].Port = port } }

func dualStack(s *eventpb.ServiceSet) { s.Ipv6FromPool = true }

func localFor(app string) serviceOption {
	return func(s *eventpb.ServiceSet) { s.ExternalLocal, s.Selector = true, labels("app", app) }
}

func after(seconds int64, e *eventpb.Event) *eventpb.Event {
	e.TimeUnixNs = (1000 + seconds) * second
	return e
}

// addressesOfAll returns each service with its addresses, and the reason if it lacks one.
func addressesOfAll(v View) string {
	var out []string
	for x := range v.Services() {
		text := x.Ref.Name + "=" + strings.Trim(fmt.Sprint(x.LoadBalancerIPs), "[]")
		if x.Allocation != nil && x.Allocation.Reason != "" {
			text += "!" + x.Allocation.Reason
		}
		out = append(out, strings.NewReplacer("203.0.113", "", "2001:db8:113", "").Replace(text))
	}
	return strings.Join(out, ", ")
}

func TestAllocation(t *testing.T) {
	const one, two, three, nine = "203.0.113.1", "203.0.113.2", "203.0.113.3", "203.0.113.9"
	type events = []*eventpb.Event
	lan := func() *eventpb.Event { return setPool("lan", one+"-"+three) }
	key := annotate("sharing-key", "k")
	for name, c := range map[string]struct {
		events events
		want   string
	}{
		"without a pool, services are left to others": {events{balanced("a"), balanced("b", has(nine))}, "a=, b=.9"},
		"the lowest address, the oldest service first": {
			events{balanced("b"), balanced("a"), lan(), balanced("c"), balanced("d")}, "a=.2, b=.1, c=.3, d=!out_of_ips",
		},
		"a freed address goes to who waits": {events{setPool("lan", one), balanced("a"), balanced("b"), deleteService("a")}, "b=.1"},
		"first and last": {
			events{
				changedPool(setPool("lan", "203.0.113.0/30"), func(p *eventpb.AddressPool) { p.SkipFirstLast = true }),
				balanced("a"), balanced("b"), balanced("c"),
			},
			"a=.1, b=.2, c=!out_of_ips",
		},
		"classes": {
			events{
				lan(), balanced("a", field(vip.KeyClass, "example.com/lb")),
				balanced("b", field(vip.KeyClass, vip.ClassBGP)), balanced("c", field(vip.KeyClass, vip.ClassL2)),
			},
			"a=, b=.1, c=.2",
		},
		"another type gives its address back": {
			events{lan(), balanced("a"), plainService("a", func(s *eventpb.ServiceSet) { s.Ipv4FromPool = true }), balanced("b")}, "a=, b=.1",
		},
		"an external address is not given": {
			events{plainService("a", func(s *eventpb.ServiceSet) { s.ExternalIps = [][]byte{ip(one)} }), lan(), balanced("b")}, "a=, b=.2",
		},
		"a later node's address is not given": {
			events{lan(), join("n", []string{one}), balanced("a"), balanced("b", annotate("ips", one))}, "a=.2, b=!already_allocated",
		},

		"both families":          {events{setPool("lan", one, "2001:db8:113::5/128"), balanced("a", dualStack)}, "a=.1 ::5"},
		"one family is enough":   {events{lan(), balanced("a", dualStack)}, "a=.1"},
		"both families required": {events{lan(), balanced("a", dualStack, field(vip.KeyFamilyPolicy, "RequireDualStack"))}, "a=.1!no_pool"},

		"wanted, in each spelling": {
			events{
				lan(), balanced("a", annotate("ips", three)),
				balanced("b", field("io.cilium/lb-ipam-ips", two)), balanced("c", field(vip.KeyAddress, one)),
			},
			"a=.3, b=.2, c=.1",
		},
		"several wanted":          {events{lan(), balanced("a", annotate("ips", three+", "+one))}, "a=.1 .3"},
		"wishes come before age":  {events{balanced("a"), balanced("b", annotate("ips", one)), lan()}, "a=.2, b=.1"},
		"a changed wish":          {events{lan(), balanced("a"), balanced("a", annotate("ips", three)), balanced("b")}, "a=.3, b=.1"},
		"a wish that is given up": {events{lan(), balanced("a", annotate("ips", three)), balanced("a")}, "a=.3"},
		"a typo takes nothing":    {events{lan(), balanced("a"), balanced("a", annotate("ips", "203.0.113"))}, "a=.1!invalid_ip"},
		"wishes that fail": {
			events{
				lan(), changedPool(setPool("mine", nine), onlyFor("nobody")), changedPool(setPool("off", "203.0.113.8"), disabled), balanced("a"),
				balanced("b", annotate("ips", one)), balanced("c", annotate("ips", nine)), balanced("d", annotate("ips", "203.0.113.8")),
				balanced("e", annotate("ips", "198.18.0.1")), balanced("f", annotate("ips", "2001:db8:113::1")),
			},
			"a=.1, b=!already_allocated, c=!pool_selector_mismatch, d=!pool_disabled, e=!no_pool, f=!invalid_ip",
		},

		"edits of a pool renumber nothing": {
			events{
				lan(), balanced("a", annotate("ips", two)), balanced("a"), setPool("lan", "203.0.113.0/29"),
				changedPool(setPool("lan", two, one), onlyFor("b")), changedPool(lan(), disabled), balanced("c"),
			},
			"a=.2, c=!no_pool",
		},
		"an address that no pool has is lost": {
			events{lan(), balanced("a"), balanced("a", has(one)), setPool("lan", two), balanced("a", has(one))}, "a=.2",
		},
		"the last pool goes": {
			events{lan(), balanced("a"), balanced("a", has(one)), deletePool("lan"), balanced("a", has(one))}, "a=",
		},
		"then others may give it again": {
			events{lan(), balanced("a"), after(0, deletePool("lan")), after(61, balanced("a")), balanced("a", has(one))}, "a=.1",
		},
		"a block moves to another pool": {
			events{
				lan(), balanced("a"), after(0, setPool("lan", two)), balanced("b"), after(5, setPool("new", one)), after(6, setPool("more", nine)),
			},
			"a=.1, b=.2",
		},
		"but not after a minute": {events{lan(), balanced("a"), after(0, setPool("lan", two)), after(60, setPool("new", one))}, "a=.2"},

		"addresses are adopted": {
			events{balanced("a"), balanced("b", has(one)), changedPool(lan(), onlyFor("a")), balanced("b")}, "a=.2, b=.1",
		},
		"also if their pool comes second": {events{balanced("a", has(nine)), lan(), setPool("more", nine), balanced("a")}, "a=.9"},
		"also shared ones without a key": {
			events{balanced("a", has(one)), balanced("b", has(one), onPort(81)), lan(), balanced("a"), balanced("b", onPort(81))}, "a=.1, b=.1",
		},
		"a wish moves a service into the pool": {events{balanced("a", has(nine)), lan(), balanced("a", has(nine), annotate("ips", two))}, "a=.2"},
		"a report takes nobody's address":      {events{lan(), balanced("a"), balanced("b", has(one), onPort(81)), balanced("a")}, "a=.1, b=.2"},

		"sharing": {
			events{lan(), balanced("a", key), balanced("b", key, onPort(81)), balanced("c", key), balanced("d", onPort(82))},
			"a=.1, b=.1, c=.2, d=.3",
		},
		"sharing by old alias": {
			events{lan(), balanced("a", key), balanced("b", field("io.cilium/lb-ipam-sharing-key", "k"), onPort(81))}, "a=.1, b=.1",
		},
		"sharing both families": {
			events{setPool("lan", one+"-"+two, "2001:db8:113::/126"), balanced("a", key, dualStack), balanced("b", key, dualStack, onPort(81))},
			"a=.1 ::, b=.1 ::",
		},
		"who stops sharing moves": {events{lan(), balanced("a", key), balanced("b", key, onPort(81)), balanced("a", has(one))}, "a=.2, b=.1"},
		"a key ends a wait": {
			events{setPool("lan", one), balanced("a"), balanced("b", key, onPort(81)), balanced("a", key)}, "a=.1, b=.1",
		},
		"namespaces must agree": {events{
			lan(), balanced("a", key, annotate("sharing-cross-namespace", "*")), balanced("x/b", key, onPort(81)),
			balanced("y/c", key, onPort(82), annotate("sharing-cross-namespace", "z, default")),
		}, "a=.1, b=.2, c=.1"},
		"Local needs the same pods": {events{
			lan(), balanced("a", key, localFor("x")), balanced("b", key, onPort(81), localFor("y")), balanced("c", key, onPort(82), localFor("x")),
		}, "a=.1, b=.2, c=.1"},
		"unless both permit others": {
			events{
				lan(), balanced("a", key, localFor("x"), annotate("sharing-permit-different-pods", "true")),
				balanced("b", key, onPort(81), localFor("y"), annotate("sharing-permit-different-pods", "true")),
			},
			"a=.1, b=.1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFold(t)
			f.ok(c.events...)
			if got := addressesOfAll(f.View()); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			sameViews(t, "restored", restore(t, snapshot(t, f.View())).View(), f.View())
		})
	}
}

// Whoever follows Kubernetes appends a service again only if it has changed.
func TestAllocationIsNoChangeOfTheService(t *testing.T) {
	f := newFold(t)
	f.ok(setPool("lan", "203.0.113.1"), balanced("a"))
	written := balanced("a", has("203.0.113.1"))
	if !f.View().SameService(balanced("a").GetServiceSet()) || f.View().SameService(written.GetServiceSet()) {
		t.Error("before its status is written, the service must equal its event")
	}
	at := f.ok(written)
	f.ok(setPool("lan", "203.0.113.0/24"))
	x, _ := f.View().Service(ServiceRef{"default", "a"})
	if !f.View().SameService(written.GetServiceSet()) || x.Revision != at || x.Allocation.Pooled[0].Revision != at-1 {
		t.Errorf("the service has changed: revision %d, %+v", x.Revision, x.Allocation)
	}
}

func TestARegainedAddressReleasesOnlyItsSubstitute(t *testing.T) {
	f := newFold(t)
	f.ok(setPool("six", "2001:db8:113::5/128"), setPool("lan", "203.0.113.1"), balanced("a", dualStack))
	f.ok(after(0, setPool("lan", "203.0.113.2")), balanced("a", dualStack, has("203.0.113.2", "2001:db8:113::5")))
	regained := f.ok(after(5, setPool("new", "203.0.113.1")))
	x, _ := f.View().Service(ServiceRef{"default", "a"})
	want := []AllocatedAddress{{Addr: netip.MustParseAddr("203.0.113.2"), Revision: regained}}
	if !slices.Equal(x.Allocation.Released, want) {
		t.Errorf("released %v, want %v", x.Allocation.Released, want)
	}
}

func TestARestoredServiceKeepsTheRevisionOfItsAddress(t *testing.T) {
	f := newFold(t)
	given := f.ok(setPool("lan", "203.0.113.1"), balanced("a"))
	old := f.View().Object("service", "service/default/a")
	f.ok(balanced("a", onPort(81)))
	old.Replaces = ObjectDigest(f.View().Object(old.Kind, old.Stream))
	source := &eventpb.SnapshotSource{Chain: make([]byte, 32), Digest: make([]byte, 32)}
	restored := &eventpb.ObjectsRestored{Restore: "r", Source: source, Objects: []*eventpb.Object{old}}
	f.ok(restorer(ObjectEvents(restored, 1<<20)[0]))
	x, _ := f.View().Service(ServiceRef{"default", "a"})
	if got := x.Allocation.Pooled[0].Revision; got != given {
		t.Errorf("the address is of revision %d, want %d", got, given)
	}
}

func TestPoolsMustNotOverlap(t *testing.T) {
	f := newFold(t)
	f.ok(join("n1", []string{"192.0.2.1"}), joinServer("n2", "s2", true, nil), setPool("lan", "203.0.113.0/28"))
	for block, want := range map[string]string{
		"203.0.113.15-203.0.113.20": "spec.blocks[1]: 203.0.113.15-203.0.113.20 overlaps 203.0.113.0-203.0.113.15, a block of the pool lan",
		"192.0.2.0/24":              "an address of the node n1",
		"10.244.0.7":                "the containers of the node n2",
		"10.244.200.0/24":           "from which nodes get ranges for containers",
	} {
		e := setPool("new", "198.18.0.1", block)
		r := f.do(e)
		if r.Outcome != log.OutcomeRejected || !strings.Contains(r.Reason, want) ||
			!errors.Is(f.View().CheckVIPConfig(e.GetEdgeSet()), ErrPoolConflict) {
			t.Errorf("%s: %q, want %q", block, r.Reason, want)
		}
	}
	for _, e := range []*eventpb.Event{addRange("n1", "203.0.113.0/24", false), configure("10.244.0.0/16", 24, "fd00::/8", 64)} {
		f.ok(setPool("six", "fd99::/120"))
		if r := f.do(e); !strings.Contains(r.Reason, "which is for services") {
			t.Errorf("%v: %q", e, r.Reason)
		}
	}
	if err := f.View().CheckPools(); err != nil {
		t.Error(err)
	}
	f.ok(join("n3", []string{"203.0.113.3"}))
	if err := f.View().CheckPools(); !errors.Is(err, ErrPoolConflict) {
		t.Errorf("after a node has joined in the pool: %v", err)
	}
}

func TestAddressesMove(t *testing.T) {
	const text = "203.0.113.1"
	a := netip.MustParseAddr(text)
	f := newFold(t)
	f.ok(join("n1", nil), join("n2", nil), setPool("lan", text), balanced("web"))
	at := f.ok(move("n1", text, "198.18.0.1"), move("", text), move("n2", text))
	if row, _ := f.View().Announcer(a); *row != (Announcer{a, "n2", "n1", "a test says so", at, row.TimeNS}) || tree(f.announcers).Len() != 1 {
		t.Errorf("%+v, among %d", row, tree(f.announcers).Len())
	}
	if r := f.do(move("stranger", text)); r.Outcome != log.OutcomeRejected {
		t.Errorf("an unknown node: outcome %d", r.Outcome)
	}
	if r := f.do(fact("n1", &eventpb.Event{Payload: move("n1", text).Payload}, nil)); r.Rejection != log.RejectionForbidden {
		t.Errorf("a node claims the address: %+v", r)
	}
	f.ok(balanced("web", onPort(81)))
	if _, ok := f.View().Announcer(a); !ok {
		t.Error("a change of the service has taken its owner")
	}
	f.ok(deletePool("lan"))
	if row, ok := f.View().Announcer(a); ok {
		t.Errorf("no service has the address: %+v", row)
	}
}

// drawEdge draws an event about pools, their services or owners, with few names and addresses.
func drawEdge(t *rapid.T) *eventpb.Event {
	pick := func(name string, from ...string) string { return rapid.SampledFrom(from).Draw(t, name) }
	address := func() string { return fmt.Sprint("203.0.113.", rapid.IntRange(0, 4).Draw(t, "address")) }
	pool, service := pick("pool", "p", "q"), pick("service", "lb1", "lb2", "lb3", "lb4", "lb5")
	switch pick("edge", "pool", "pool", "no pool", "service", "service", "service", "service", "no service", "move") {
	case "pool":
		e := setPool(pool, pick("block", "203.0.113.0/31", "203.0.113.1-203.0.113.3", "203.0.113.2/31", "203.0.113.4"),
			pick("six", "2001:db8:113::1", "2001:db8:113::2"))
		return changedPool(e,
			rapid.SampledFrom([]func(*eventpb.AddressPool){func(*eventpb.AddressPool) {}, disabled, onlyFor(service)}).Draw(t, "change"))
	case "no pool":
		return deletePool(pool)
	case "no service":
		return deleteService(service)
	case "move":
		return move(pick("node", "n1", "n2", ""), address())
	}
	options := []serviceOption{annotate("sharing-key", "k"), onPort(81), dualStack, annotate("ips", address()), has(address()), localFor("x")}
	return balanced(service, rapid.Permutation(options).Draw(t, "options")[:rapid.IntRange(0, 3).Draw(t, "number")]...)
}

// Whatever happens: pools give an address to two services only if they may share it; a service keeps an address while a
// pool has it; nobody waits while it could be served; and only a served address has an owner.
func TestAllocationInvariants(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		f := newFold(t)
		f.ok(join("n1", nil), join("n2", nil))
		for range 40 {
			before, e := f.View(), drawEdge(rt)
			e.TimeUnixNs = before.TimeNS() + 25*second
			f.do(e)
			v := f.View()
			for x := range v.Services() {
				checkAllocation(rt, v, x)
				if old, ok := before.Service(x.Ref); ok && old.Allocation != nil && e.GetServiceSet().GetRef().GetName() != x.Ref.Name {
					checkKept(rt, v, old, x)
				}
			}
			for row := range v.Announcers() {
				if len(v.ServicesWithAddress(row.Addr)) == 0 {
					rt.Fatalf("%s has an owner and no service", row.Addr)
				}
			}
		}
		sameViews(rt, "restored", restore(t, snapshot(t, f.View())).View(), f.View())
	})
}

func checkKept(t *rapid.T, v View, old, now *Service) {
	for _, had := range old.Allocation.Pooled {
		_, inPool := v.PoolOf(had.Addr)
		regained := slices.ContainsFunc(old.Allocation.Released, func(lost AllocatedAddress) bool { _, ok := now.Pooled(lost.Addr); return ok })
		if _, still := now.Pooled(had.Addr); still != inPool && !regained {
			t.Fatalf("%s: has %s: %t; a pool has it: %t", now.Ref, had.Addr, still, inPool)
		}
	}
}

func checkAllocation(t *rapid.T, v View, x *Service) {
	if x.Allocation == nil {
		return
	}
	for _, own := range x.Allocation.Pooled {
		for _, other := range v.ServicesWithAddress(own.Addr) {
			theirs, _ := other.Pooled(own.Addr)
			brought := own.Adopted && theirs.Adopted && !vip.PortsCollide(x.Set, other.Set)
			if other != x && !brought && vip.SharingProblem(x.Set, other.Set) != "" {
				t.Fatalf("%s and %s both have %s", x.Ref, other.Ref, own.Addr)
			}
		}
	}
	s := Resume(v)
	again := s.allocator(&change{rev: v.Revision() + 1, now: v.TimeNS()}).allocate(*x, x.reported(), x.Allocation, stepAny, false)
	if !slices.Equal(again.LoadBalancerIPs, x.LoadBalancerIPs) {
		t.Fatalf("%s has %v, but could have %v", x.Ref, x.LoadBalancerIPs, again.LoadBalancerIPs)
	}
}

// BenchmarkAllocate adds and deletes a service beside others of the same pool.
func BenchmarkAllocate(b *testing.B) {
	for _, n := range []int{1000, 10000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			f := newFold(b)
			f.ok(setPool("lan", "198.18.0.0/15"))
			for i := range n {
				f.ok(balanced(fmt.Sprint("s", i)))
			}
			for b.Loop() {
				f.ok(balanced("one-more"), deleteService("one-more"))
			}
		})
	}
}
