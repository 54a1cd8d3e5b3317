package timeline

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/verdict"
)

// rangesFor divides the outside addresses of an end by the CIDRs that some workloads' policies name, and by more.
func (t *Timeline) rangesFor(end End, workloads []*workloadState, more ...netip.Prefix) []verdict.Range {
	named := append(slices.Concat(more, end.exceptedCIDRs()), end.prefix)
	for _, w := range workloads {
		for p := range t.policiesOf(w) {
			named = append(named, verdict.RangesOf(p)...)
		}
	}
	return slices.DeleteFunc(verdict.WorldRanges(t.view, named), func(r verdict.Range) bool { return !end.hasRange(r.Prefix) })
}

// block is a range with the narrower ones at which a port is as open.
type block struct {
	prefix netip.Prefix
	except []string
	// isWidest says that no other range contains it.
	isWidest bool
	opening  verdict.Opening
}

func (b *block) peer() Peer {
	return Peer{Kind: CIDR, Name: b.prefix.String(), Except: strings.Join(b.except, " ")}
}

// blocksOf joins ranges, port by port. open has the openings of each range. The result is sorted by port.
// So a rule for a part of a range does not change the rows of the whole, unless it takes something away.
func blocksOf(ranges []verdict.Range, open []verdict.Openings) (all []*block) {
	for ports, in := range verdict.Overlay(open...) {
		var around []int // the ranges that contain the present one, the widest first
		blockOf := make([]*block, len(ranges))
		for i, r := range ranges {
			for len(around) > 0 && !ranges[around[len(around)-1]].Prefix.Contains(r.Prefix.Addr()) {
				around = around[:len(around)-1]
			}
			var outer *block
			if len(around) > 0 {
				outer = blockOf[around[len(around)-1]]
			}
			isOpen := in[i] >= 0
			if outer != nil && isOpen && outer.opening.Limits == open[i][in[i]].Limits {
				blockOf[i], around = outer, append(around, i)
				continue
			}
			if outer != nil {
				outer.except = append(outer.except, r.Prefix.String())
			}
			if isOpen {
				blockOf[i] = &block{prefix: r.Prefix, isWidest: len(around) == 0, opening: partOf(open[i][in[i]], ports)}
				all = append(all, blockOf[i])
			}
			around = append(around, i)
		}
	}
	return all
}

// widest returns the ranges that no other one contains.
func widest(ranges []verdict.Range) (all []verdict.Range) {
	for _, r := range ranges {
		if len(all) == 0 || !all[len(all)-1].Prefix.Contains(r.Prefix.Addr()) {
			all = append(all, r)
		}
	}
	return all
}

// linkSet collects the openings of links, in any order.
type linkSet map[Link][]verdict.Openings

func (s linkSet) add(key Link, open ...verdict.Opening) {
	if len(open) > 0 {
		s[key] = append(s[key], open)
	}
}

func (s linkSet) unions() map[Link]verdict.Openings {
	all := make(map[Link]verdict.Openings, len(s))
	for key, lists := range s {
		all[key] = verdict.Union(lists...)
	}
	return all
}
