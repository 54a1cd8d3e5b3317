package projections

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/policy"
)

func TestARowLooksAtFewPorts(t *testing.T) {
	const count, at = 1000, 77
	for name, c := range map[string]struct {
		item func(i int) string
		port func(i int) uint16
	}{
		"one peer, many ports": {func(int) string { return "peer" }, func(i int) uint16 { return uint16(1000 + i) }},
		"many peers, one port": {func(i int) string { return fmt.Sprint("peer", i) }, func(int) uint16 { return 443 }},
	} {
		var all table
		for i := range count {
			all.rules = append(all.rules, &rule{items: []string{c.item(i)}, ports: []policy.Port{{Protocol: 6, First: c.port(i), Last: c.port(i)}}})
		}
		got := all.portsNear(&class{tokens: []token{{item: c.item(at)}}}, portPrefix{6, 16, c.port(at)})
		if !slices.Equal(got, []rulePort{{at, 0}}) {
			t.Errorf("%s: %d ports are examined, want only that of rule %d", name, len(got), at)
		}
	}
}

func TestPortsNearLeavesOutNoPortThatAllows(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawCluster(t)
		b := &builder{
			selected: map[uint32][]selection{},
			env:      env{policies: w.input.policies}, ids: newIDs("default"),
			node: "one", names: map[uint64]string{}, budget: budget{limit: limitFor(0)},
			subjects: map[string]*subject{}, tables: map[uint64]*table{}, scopes: map[uint64]*scope{},
		}
		for _, e := range w.input.endpoints {
			id, _ := w.input.identity(e.Identity)
			b.addEndpoint(e, id)
		}
		b.admitRules()
		b.computeClasses()
		for _, x := range b.tables {
			classes := append([]*class{nil}, x.scope.classes...)
			for _, base := range rowBases {
				classes = append(classes, &class{base: base})
			}
			for _, s := range x.learnedSets() {
				classes = append(classes, &class{learned: s})
			}
			for row := range x.rows(b.ids) {
				n := portPrefix{row.Key.Protocol, row.Key.PortBits, be.Uint16(row.Key.PortBE[:])}
				for _, c := range classes {
					checkPortsNear(t, x, c, n)
				}
			}
		}
	})
}

func checkPortsNear(t *rapid.T, x *table, c *class, n portPrefix) {
	near := x.portsNear(c, n)
	for i, r := range x.rules {
		for j := range r.ports {
			if !r.deny && x.covers(r, &r.ports[j], c, n) > 0 && !slices.Contains(near, rulePort{i, j}) {
				t.Fatalf("port %d of %s allows %+v for %+v, but is not among %v", j, r.ref, n, c, near)
			}
		}
	}
}

func TestRangeIndexFindsEveryCoveringRange(t *testing.T) {
	var x rangeIndex
	ranges := []string{"0.0.0.0/0", "10.0.0.0/8", "10.1.0.0/16", "10.1.2.0/24", "10.2.0.0/16", "::/0", "fd00::/64"}
	for i, text := range ranges {
		x.add(use{index: uint32(i), item: item{peer: &policy.Peer{CIDR: netip.MustParsePrefix(text)}}})
	}
	for prefix, want := range map[string][]uint32{
		"10.1.0.0/16": {0, 1, 2}, "10.1.2.3/32": {0, 1, 2, 3}, "11.0.0.0/8": {0}, "fd00::1/128": {5, 6},
	} {
		var got []uint32
		x.eachCovering(netip.MustParsePrefix(prefix), func(u use) { got = append(got, u.index) })
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("%s is covered by %v, want %v", prefix, got, want)
		}
	}
}
