package projections

import (
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/policy"
)

// item is something by which a scope distinguishes peers: a selector of endpoints or nodes, a CIDR with its
// exceptions, or a named port of the peers that match a selector. If peer is nil, it is a
// named port of any peer.
type item struct {
	peer     *policy.Peer
	name     string // of a port; "" for a selector or CIDR
	protocol uint8
}

func (it item) key() string {
	key := "any"
	if it.peer != nil {
		key = it.peer.Key()
	}
	if it.name == "" {
		return key
	}
	return key + " port " + it.name + "/" + policy.ProtocolName(it.protocol)
}

// match is a peer that matches an item and, for a named port, the port's number.
type match struct {
	peer int // index in the universe
	port uint16
}

// matches returns the peers that match an item, in the order of the universe. The result
// depends only on the item and the peers.
func (u *universe) matches(it item) []match {
	var out []match
	if it.peer != nil && it.peer.CIDR.IsValid() {
		out = append(u.localIn(it.peer), u.inCIDR(it.peer.CIDR, it.peer.Except)...)
	}
	if makesMarks(it.peer) {
		out = append(out, u.marked[it.key()]...)
		slices.SortFunc(out, func(a, b match) int { return cmp.Compare(a.peer, b.peer) })
	}
	if it.peer != nil && it.peer.Selector == nil {
		return out
	}
	for at := range u.groupsOf(it) {
		g := u.groups[at]
		if g.base == baseMesh && g.labels == nil {
			continue // its addresses belong to workloads whose labels are not known yet
		}
		if it.peer != nil && !u.exact.maySelect(it.peer.Selector, g.base) {
			continue
		}
		for i := g.first; i < g.last; i++ {
			if it.name == "" {
				out = append(out, match{peer: i})
				continue
			}
			for _, p := range u.peers[i].ports {
				if p.Name == it.name && p.Protocol == it.protocol {
					out = append(out, match{i, p.Port})
				}
			}
		}
	}
	return out
}

// groupsOf yields the positions of the groups that the selector of an item matches. No group may be added afterwards.
func (u *universe) groupsOf(it item) iter.Seq[int] {
	if u.byLabels == nil {
		sets := make([]policy.Labels, len(u.groups))
		for i, g := range u.groups {
			sets[i] = g.labels
		}
		u.byLabels = policy.NewLabelIndex(sets)
	}
	if it.peer == nil {
		return u.byLabels.Matching(new(policy.Selector)) // it matches all
	}
	return u.byLabels.Matching(it.peer.Selector)
}

// inCIDR returns the prefixes that are within cidr and in none of its exceptions. The
// prefixes are sorted with wider ones first, so the search begins at cidr's own position.
// Every exception is also a prefix of the universe. So no prefix is only partly excepted:
// an address in the excepted part belongs to the narrower prefix.
func (u *universe) inCIDR(cidr netip.Prefix, except []netip.Prefix) []match {
	var out []match
	start, _ := slices.BinarySearchFunc(u.cidrs, cidr, netip.Prefix.Compare)
	for _, p := range u.cidrs[start:] {
		if !cidr.Contains(p.Addr()) {
			break
		}
		if !slices.ContainsFunc(except, func(e netip.Prefix) bool {
			return p.Bits() >= e.Bits() && e.Contains(p.Addr())
		}) {
			out = append(out, match{peer: u.index[p]})
		}
	}
	return out
}

// token is an item that the peers of a class match. For a named port, it has the port's
// number.
type token struct {
	item string
	port uint16
}

func (t token) String() string {
	if t.port == 0 {
		return t.item
	}
	return t.item + "=" + strconv.Itoa(int(t.port))
}

func joinTokens(tokens []token) string {
	var b strings.Builder
	for i, t := range tokens {
		if i > 0 {
			b.WriteString(" & ")
		}
		b.WriteString(t.String())
	}
	return b.String()
}
