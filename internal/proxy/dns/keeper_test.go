package dns

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/journal"
)

// around tells whether got has exactly these classes, each with an expiry so many seconds after a moment
// during the test.
func (n *node) around(got map[uint64]int, want map[uint64]int) {
	n.t.Helper()
	passed := int(monotonicSeconds()-n.began) + 1
	for c, s := range want {
		if g, ok := got[c]; !ok || g < s-passed || g > s+1 {
			n.t.Errorf("class %x expires in %d s (%t), want %d", c, g, ok, s)
		}
	}
	if len(got) != len(want) {
		n.t.Errorf("classes %v, want %v", got, want)
	}
}

func TestLearn(t *testing.T) {
	n := newNode(t, nil)
	if !n.learn(answer(podID, "api.domain.com.", 60, far)) {
		t.Fatal("known before it was learned")
	}
	n.around(n.row(podID, far), map[uint64]int{classA: 60, classB: 60})
	if n.row(otherID, far) != nil {
		t.Error("what one endpoint learned opens the address to another")
	}
	want := []string{"observed api.domain.com. 192.0.2.1"}
	if got := n.facts(0); !slices.Equal(got, want) {
		t.Errorf("facts %q", got)
	}
	// The same answer again changes nothing. A longer TTL changes the expiry in the kernel at once.
	if n.learn(answer(podID, "api.domain.com.", 60, far)) || n.learn(answer(podID, "api.domain.com.", 600, far)) {
		t.Error("a repeat had to wait")
	}
	n.around(n.row(podID, far), map[uint64]int{classA: 600, classB: 600})
	if got := n.facts(0); !slices.Equal(got, want) {
		t.Errorf("facts %q", got)
	}
	n.keeper.batch(true) // the journal gets the new expiry later, only once
	n.keeper.batch(true)
	if got := n.facts(0); !slices.Equal(got, append(want, want[0])) {
		t.Errorf("facts after a refresh %q", got)
	}
	// Another name has the same address: each class keeps its own expiry.
	n.learn(answer(podID, "www.domain.com.", 3000, far))
	n.around(n.row(podID, far), map[uint64]int{classA: 3000, classB: 600})
	// A name without a class opens nothing, but the proxy still records it.
	n.learn(answer(podID, "www.example.org.", 60, netip.MustParseAddr("192.0.2.9")))
	if r := n.row(podID, netip.MustParseAddr("192.0.2.9")); r != nil {
		t.Errorf("opened %v", r)
	}
	if got := len(n.Names(NameFilter{})); got != 3 {
		t.Errorf("%d names", got)
	}
}

func TestLifetime(t *testing.T) {
	n := newNode(t, func(c *Config) { c.MinTTL = 30 * time.Second })
	n.learn(answer(podID, "www.domain.com.", 0, far))
	n.around(n.row(podID, far), map[uint64]int{classA: 30})
	m := newNode(t, nil)
	before := monotonicSeconds()
	m.learn(answer(podID, "www.domain.com.", 0, far))
	if got := m.row(podID, far)[classA]; got+int(monotonicSeconds()-before) < 1 || got > 3 {
		t.Errorf("a TTL of 0 is open for %d s", got)
	}
}

// TestRestart checks that a new process knows everything that the old one knew, without an agent.
func TestRestart(t *testing.T) {
	n := newNode(t, nil)
	gone := netip.MustParseAddr("192.0.2.7")
	n.learn(answer(podID, "api.domain.com.", 600, far, gone))
	n.learn(answer(podID, "api.domain.com.", 6000, far)) // changes only the row in the kernel
	n.expire("api.domain.com.", gone, time.Second)
	n.put(n.keeper.collect(context.Background()))
	n.restart()
	n.around(n.row(podID, far), map[uint64]int{classA: 6000, classB: 6000})
	if n.row(podID, gone) != nil {
		t.Error("a collected address came back")
	}
	if n.learn(answer(podID, "api.domain.com.", 60, far)) {
		t.Error("a name was forgotten")
	}
	// After a reboot the map is empty, but the journal still has its records.
	n.put(n.maps.FQDN.Delete(&abi.FQDNKey{Endpoint: podID, Addr: abi.AddrFrom(far)}))
	n.restart()
	n.around(n.row(podID, far), map[uint64]int{classA: 600, classB: 600})
	// Rows that somebody else added are removed.
	stray := abi.FQDNKey{Endpoint: 99, Addr: abi.AddrFrom(far)}
	n.put(n.maps.FQDN.Put(&stray, &abi.FQDNValue{Class: [8]uint64{classA}, ExpiresSeconds: [8]uint32{1 << 30}}))
	n.put(n.maps.FQDN.Delete(&abi.FQDNKey{Endpoint: podID, Addr: abi.AddrFrom(far)}))
	// Somebody changed a row, which now has a class that no rule gives this name.
	edited := abi.FQDNKey{Endpoint: podID, Addr: abi.AddrFrom(gone)}
	n.learn(answer(podID, "api.domain.com.", 600, gone))
	n.put(n.maps.FQDN.Put(&edited, &abi.FQDNValue{Class: [8]uint64{classA + 1}, ExpiresSeconds: [8]uint32{1 << 30}}))
	want := map[string]bool{"99 extra": true, "edited": true, "missing": true}
	for _, compare := range []func(context.Context) (int, []link.Difference, error){n.Verify, n.Repair} {
		before := n.maps.GenerationSum(abi.AddrFrom(far), abi.AddrFrom(far))
		differed, told, err := compare(context.Background())
		got := map[string]bool{}
		for _, d := range told {
			switch {
			case d.Endpoint == 99 && d.Addr == far && d.Have != nil && d.Want == nil:
				got["99 extra"] = true
			case d.Endpoint == podID && d.Addr == gone && d.Have != nil && d.Have.Class[0] == classA+1 && d.Want != nil:
				got["edited"] = true
			case d.Endpoint == podID && d.Addr == far && d.Have == nil && d.Want != nil:
				got["missing"] = true
			}
		}
		if err != nil || differed != 3 || !maps.Equal(got, want) {
			t.Errorf("%d rows differ, %v: %v", differed, got, err)
		}
		// After such a row is removed, the flows that it allowed are checked again.
		repaired := n.row(podID, far) != nil
		if raised := n.maps.GenerationSum(abi.AddrFrom(far), abi.AddrFrom(far)) != before; raised != repaired {
			t.Errorf("generations raised %v, rows repaired %v", raised, repaired)
		}
	}
	if differed, _, err := n.Verify(context.Background()); err != nil || differed != 0 {
		t.Errorf("after the repair %d rows differ: %v", differed, err)
	}
	n.around(n.row(podID, far), map[uint64]int{classA: 600, classB: 600})
	if n.row(99, far) != nil {
		t.Error("a stray row stays")
	}
}

// TestRulesChange checks that the rows change with the rules, and that new rows exist before the agent uses
// their classes.
func TestRulesChange(t *testing.T) {
	n := newNode(t, nil)
	n.learn(answer(podID, "www.domain.com.", 600, far))
	before := n.maps.GenerationSum(abi.AddrFrom(far), abi.AddrFrom(far))
	r := nodeRules()
	r.Revision = 6
	r.Endpoints[0].Tables = []uint64{podTable, newTable}
	n.rules(r)
	n.put(n.Load(context.Background()))
	n.around(n.row(podID, far), map[uint64]int{classA: 600, classB: 600})
	if n.maps.GenerationSum(abi.AddrFrom(far), abi.AddrFrom(far)) == before {
		t.Error("flows to an address that got rows are not judged again")
	}
	r.Endpoints[0].Tables = []uint64{newTable}
	n.rules(r)
	n.put(n.Load(context.Background()))
	n.around(n.row(podID, far), map[uint64]int{classB: 600})
	r.Endpoints = r.Endpoints[1:]
	n.rules(r)
	n.put(n.Load(context.Background()))
	if n.row(podID, far) != nil {
		t.Error("an endpoint without rules has rows")
	}
	if s, _ := n.Status(context.Background()); s.Rules != 6 || s.Last != 1 || s.Err != "" || s.Node != "n1" {
		t.Errorf("status %+v", s)
	}
	r.Node = "n2"
	n.rules(r)
	if err := n.Load(context.Background()); !errors.Is(err, link.ErrOtherNode) {
		t.Errorf("rules of another node: %v", err)
	}
}

func TestTooManyClasses(t *testing.T) {
	n := newNode(t, nil)
	r := nodeRules()
	r.Classes = nil
	for i := range abi.FQDNPairs + 3 {
		r.Classes = append(r.Classes, link.Class{Table: podTable, ID: classA + uint64(i), Set: 0})
	}
	n.rules(r)
	n.put(n.Load(context.Background()))
	n.learn(answer(podID, "www.domain.com.", 60, far))
	if got := n.row(podID, far); len(got) != abi.FQDNPairs {
		t.Errorf("%d classes in a row", len(got))
	}
}

// TestCollect checks that expired addresses are removed unless a connection uses them, and that the journal
// records the removal.
func TestCollect(t *testing.T) {
	n := newNode(t, nil)
	used, fresh := netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.3")
	n.learn(answer(podID, "www.domain.com.", 60, far, used, fresh))
	n.flow(used)
	n.expire("www.domain.com.", far, time.Second)
	n.expire("www.domain.com.", used, time.Second)
	n.put(n.keeper.collect(context.Background()))
	if n.row(podID, far) != nil {
		t.Error("an expired address stays")
	}
	n.around(n.row(podID, fresh), map[uint64]int{classA: 60})
	if got := n.row(podID, used); len(got) != 1 || got[classA] > 0 {
		t.Errorf("the row of a live connection: %v", got)
	}
	n.noFlow(used)
	n.put(n.keeper.collect(context.Background()))
	if n.row(podID, used) != nil {
		t.Error("the address of an ended connection stays")
	}
	want := []string{"collected www.domain.com. 192.0.2.1", "collected www.domain.com. 192.0.2.2"}
	if got := n.facts(1); !slices.Equal(got, want) {
		t.Errorf("facts %q", got)
	}
	// If a container gets the address again, it counts as new.
	if !n.learn(answer(podID, "www.domain.com.", 60, far)) {
		t.Error("a collected address is known")
	}
	n.expire("www.domain.com.", fresh, time.Second)
	n.expire("www.domain.com.", far, time.Second)
	n.put(n.keeper.collect(context.Background()))
	if len(n.Names(NameFilter{})) != 0 || len(n.keeper.memory.backing) != 0 {
		t.Errorf("left: %v, %v", n.Names(NameFilter{}), n.keeper.memory.backing)
	}
}

// TestRenewedWhileCollected checks that an address stays open, in the kernel and in the journal, if an answer
// renews it while it is being removed.
func TestRenewedWhileCollected(t *testing.T) {
	n := newNode(t, nil)
	n.learn(answer(podID, "www.domain.com.", 60, far))
	n.expire("www.domain.com.", far, time.Second)
	gone := []*eventpb.DnsCollected{{
		Node: "n1", Ref: &eventpb.EndpointRef{Namespace: "default", Name: "pod"}, Incarnation: 1, Name: "www.domain.com.", Addresses: [][]byte{far.AsSlice()},
	}}
	n.learn(answer(podID, "www.domain.com.", 60, far))
	n.put(n.keeper.remove(gone))
	n.around(n.row(podID, far), map[uint64]int{classA: 60})
	if got := n.facts(1); len(got) != 0 {
		t.Errorf("facts %q", got)
	}
}

// TestSurplus checks which addresses are removed if there are too many: those that are not in use and expire
// first. The one in use does not count.
func TestSurplus(t *testing.T) {
	n := newNode(t, func(c *Config) { c.MaxAddresses = 3 })
	var addrs []netip.Addr
	for i := range 6 {
		a := netip.AddrFrom4([4]byte{192, 0, 2, byte(10 + i)})
		addrs = append(addrs, a)
		n.learn(answer(podID, "www.domain.com.", uint32(100+i), a))
	}
	n.flow(addrs[0])
	for range 2 { // the first time they are closed, the second time removed
		n.put(n.keeper.collect(context.Background()))
	}
	var left []netip.Addr
	for _, a := range addrs {
		if n.row(podID, a) != nil {
			left = append(left, a)
		}
	}
	if want := []netip.Addr{addrs[0], addrs[3], addrs[4], addrs[5]}; !slices.Equal(left, want) {
		t.Errorf("left %v, want %v", left, want)
	}
	if got := n.row(podID, addrs[0])[classA]; got < 50 {
		t.Errorf("the address in use expires in %d s", got)
	}
}

func TestIdleGrace(t *testing.T) {
	n := newNode(t, func(c *Config) { c.IdleGrace = time.Minute })
	n.learn(answer(podID, "www.domain.com.", 60, far))
	n.flow(far)
	n.expire("www.domain.com.", far, time.Second)
	n.put(n.keeper.collect(context.Background()))
	n.around(n.row(podID, far), map[uint64]int{classA: 60})
	n.noFlow(far)
	n.put(n.keeper.collect(context.Background()))
	n.around(n.row(podID, far), map[uint64]int{classA: 60})
}

// TestSeed checks a proxy that has lost its journal. It must not change the kernel's rows until the agent
// sends the addresses in the log. It then takes the expiries from the kernel.
func TestSeed(t *testing.T) {
	n := newNode(t, nil)
	n.learn(answer(podID, "www.domain.com.", 3600, far))
	stray := netip.MustParseAddr("192.0.2.99")
	n.learn(answer(podID, "old.domain.com.", 3600, stray))
	n.close()
	n.put(os.RemoveAll(filepath.Join(n.cfg.StateDir, "journal")))
	n.open()
	n.put(n.Load(context.Background()))
	if s, err := n.Status(context.Background()); err != nil || !s.Lost || n.row(podID, far) == nil || len(n.Names(NameFilter{})) != 0 {
		t.Fatalf("without its journal: %+v, %v, row %v", s, err, n.row(podID, far))
	}
	known := func(name string, a netip.Addr, expires int64) *eventpb.DnsObserved {
		return &eventpb.DnsObserved{
			Node: "n1", Ref: &eventpb.EndpointRef{Namespace: "default", Name: "pod"}, Incarnation: 1, Name: name,
			Addresses: []*eventpb.DnsAddress{{Address: a.AsSlice(), ExpiresUnixNs: expires}},
		}
	}
	// Addresses without a row in the kernel are added only if the log has their expiry.
	unsure, sure := netip.MustParseAddr("192.0.2.3"), netip.MustParseAddr("192.0.2.4")
	n.put(n.Seed(context.Background(), []*eventpb.DnsObserved{
		known("www.domain.com.", far, 0), known("b.domain.com.", unsure, 0), known("c.domain.com.", sure, time.Now().Add(time.Hour).UnixNano()),
	}))
	for range 2 {
		n.around(n.row(podID, far), map[uint64]int{classA: 3600})
		n.around(n.row(podID, sure), map[uint64]int{classA: 3600})
		if n.row(podID, unsure) != nil || n.row(podID, stray) != nil {
			t.Error("open though nobody knows until when")
		}
		if s, _ := n.Status(context.Background()); s.Lost {
			t.Error("still lost")
		}
		n.restart()
	}
}

// TestNotDurable checks that no new answer is sent after a write to the journal has failed.
func TestNotDurable(t *testing.T) {
	n := newNode(t, nil)
	n.put(n.journal.Close())
	n.learn(answer(podID, "first.domain.com.", 60, otherAddr))
	if n.keeper.backlog.Flush() == nil {
		t.Error("a closed journal took a record")
	}
	var w waiter
	n.keeper.Learn(answer(podID, "www.domain.com.", 60, far), &w)
	n.keeper.batch(false)
	if w.told != 1 || !errors.Is(w.err, journal.ErrClosed) {
		t.Errorf("told %d times: %v", w.told, w.err)
	}
	if n.row(podID, far) != nil || n.Health() == nil {
		t.Errorf("opened what is not durable, health %v", n.Health())
	}
}

// told returns the changes that an agent gets after a number, in short form, and the next number.
func (n *node) told(after uint64) (string, uint64) {
	n.t.Helper()
	c := n.keeper.changesAfter(after)
	if c == nil {
		return "", after
	}
	var out []string
	for _, x := range c.Endpoints {
		for _, name := range x.Names {
			line := x.Ref.Name + " " + name.Name
			for _, a := range addrsOf(name.Opened) {
				line += " +" + a.String()
			}
			for _, a := range addrsOf(name.Closed) {
				line += " -" + a.String()
			}
			out = append(out, line)
		}
		if x.Whole {
			out = append(out, "whole")
		}
	}
	return strings.Join(out, ", "), c.Last
}

// TestChanges checks that the agent gets each opened and closed address once.
func TestChanges(t *testing.T) {
	n := newNode(t, nil)
	if c, err := n.Changes(t.Context(), 0, 0); err != nil || !c.Whole || len(c.Endpoints) != 0 {
		t.Fatalf("at first: %+v, %v", c, err)
	}
	last := n.keeper.answered
	say := func(want string) {
		t.Helper()
		var got string
		if got, last = n.told(last); got != want {
			t.Errorf("told %q, want %q", got, want)
		}
	}
	n.learn(answer(podID, "a.domain.com.", 60, far))
	c, err := n.Changes(t.Context(), last, time.Millisecond)
	if err != nil || c.Whole || len(c.Endpoints) != 1 || c.Endpoints[0].Names[0].Name != "a.domain.com." {
		t.Fatalf("%+v, %v", c, err)
	}
	last = c.Last
	for range 10 { // looked up many times
		n.learn(answer(podID, "a.domain.com.", 600, far))
		n.keeper.batch(true)
		n.keeper.sweep()
	}
	say("")
	n.expire("a.domain.com.", far, time.Second)
	n.keeper.sweep()
	say("pod a.domain.com.")
	n.put(n.keeper.collect(t.Context()))
	say("")
	// The address opens and closes before the agent asks.
	n.learn(answer(podID, "a.domain.com.", 60, far))
	n.expire("a.domain.com.", far, time.Second)
	n.put(n.keeper.collect(t.Context()))
	say("pod a.domain.com. -192.0.2.1")
	// An agent that asks with a wrong number gets everything.
	n.learn(answer(podID, "b.domain.com.", 60, far))
	last--
	say("pod b.domain.com. +192.0.2.1, whole")
	say("")
	// So does an agent that has missed too many changes.
	for i := range 2 * changesBytes / 1024 {
		n.learn(answer(otherID, fmt.Sprintf("%s%d.domain.com.", strings.Repeat("x", 50), i), 60, far))
		n.keeper.memory.endpoints[endpointKey{"default", "other", 1}].changes.bytes += 1024
	}
	got, _ := n.told(last)
	if !strings.HasSuffix(got, "whole") || strings.Count(got, "+") != 2*changesBytes/1024 {
		t.Errorf("told %.200s, with %d addresses", got, strings.Count(got, "+"))
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if c, err := n.Changes(ended, n.keeper.answered, time.Hour); c != nil || err != nil {
		t.Errorf("after the end: %v %v", c, err)
	}
}

// One container can cause only a limited number of events in the log, and others do not have to wait for it.
func TestChangesHaveAShare(t *testing.T) {
	n := newNode(t, nil)
	_, last := n.told(0)
	n.keeper.memory.endpoint(endpointKey{"default", "pod", 1}, n.keeper.rules.Load()).changes.logged = rate.NewLimiter(0, 0)
	n.learn(answer(podID, "a.domain.com.", 60, far))
	n.learn(answer(otherID, "b.domain.com.", 60, far))
	if got, _ := n.told(last); got != "other b.domain.com. +192.0.2.1" {
		t.Errorf("told %q", got)
	}
	n.keeper.memory.endpoints[endpointKey{"default", "pod", 1}].changes.logged = rate.NewLimiter(loggedPerSecond, loggedBurst)
	if got, _ := n.told(n.keeper.answered); got != "pod a.domain.com. +192.0.2.1" {
		t.Errorf("with room again: %q", got)
	}
}

// TestBacking checks that the proxy uses, for each address, the newest record that has it.
func TestBacking(t *testing.T) {
	n := newNode(t, nil)
	n.learn(answer(podID, "a.domain.com.", 60, far))
	n.learn(answer(podID, "a.domain.com.", 600, far, netip.MustParseAddr("192.0.2.2")))
	if got := n.keeper.memory.backing; !maps.Equal(got, map[uint64]int{2: 2}) {
		t.Errorf("%v", got)
	}
}

// TestMoreThanAnEvent handles several huge answers for one name at once. Their addresses do not fit into one
// event, but the journal must record all of them, when they open and when they close.
func TestMoreThanAnEvent(t *testing.T) {
	n := newNode(t, func(c *Config) { c.MaxAddresses = 20_000 })
	const answers, each = 2, 3000
	var ws [answers]waiter
	for i := range answers {
		var addrs []netip.Addr
		for j := range each {
			addrs = append(addrs, netip.AddrFrom4([4]byte{198, byte(18 + i), byte(j >> 8), byte(j)}))
		}
		n.keeper.Learn(answer(podID, "www.domain.com.", 60, addrs...), &ws[i])
	}
	n.keeper.batch(false)
	for i := range ws {
		if ws[i].told != 1 || ws[i].err != nil {
			t.Fatalf("answer %d: told %d times: %v", i, ws[i].told, ws[i].err)
		}
	}
	count := func(after uint64) (all int) {
		t.Helper()
		for _, e := range n.records(after) {
			has := len(e.GetDnsObserved().GetAddresses()) + len(e.GetDnsCollected().GetAddresses())
			if all += has; has == 0 || has > eventpb.MaxNameAddresses {
				t.Errorf("a record has %d addresses", has)
			}
		}
		return all
	}
	if got := count(0); got != answers*each {
		t.Errorf("%d addresses in the journal, want %d", got, answers*each)
	}
	n.restart()
	if got := n.keeper.memory.addresses; got != answers*each {
		t.Errorf("%d addresses after a restart, want %d", got, answers*each)
	}
	learned := n.keeper.backlog.Last()
	n.keeper.mu.Lock()
	for _, x := range n.keeper.memory.endpoints[endpointKey{"default", "pod", 1}].names["www.domain.com."].addresses {
		x.extend(monotonic() - int64(time.Second))
	}
	n.keeper.mu.Unlock()
	n.put(n.keeper.collect(context.Background()))
	if got := count(learned); got != answers*each || n.keeper.memory.addresses != 0 {
		t.Errorf("%d addresses collected of %d, %d are left", got, answers*each, n.keeper.memory.addresses)
	}
}
