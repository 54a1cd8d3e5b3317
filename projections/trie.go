package projections

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// portPrefix is a set of protocols and ports, as a node of a tree. The root has every protocol.
// Its children are the protocols, and below each is a binary tree of its ports.
//
//	{0, 0, 0} -> {6, 0, 0} -> {6, 1, 0x8000} -> ... -> {6, 16, 0x8050}
type portPrefix struct {
	protocol uint8  // 0: every protocol, then the rest is zero
	bits     uint8  // how many bits of port count, 0 to 16
	port     uint16 // the other bits are zero
}

// parent returns the parent of a node. The root has none.
func (n portPrefix) parent() portPrefix {
	if n.bits == 0 {
		return portPrefix{}
	}
	return portPrefix{n.protocol, n.bits - 1, maskPort(n.port, int(n.bits)-1)}
}

func (n portPrefix) isRoot() bool { return n == portPrefix{} }

// upwards yields n and its ancestors, the root last.
func (n portPrefix) upwards(yield func(portPrefix) bool) {
	for yield(n) && !n.isRoot() {
		n = n.parent()
	}
}

// depth is lower for ancestors than for their descendants.
func (n portPrefix) depth() int {
	if n.protocol == 0 {
		return 0
	}
	return 1 + int(n.bits)
}

// lens returns the bit that stands for the node's depth in a set of prefix lengths
// (abi.PolicyRef).
func (n portPrefix) lens() uint32 {
	if n.protocol == 0 {
		return abi.LensAllProtocols
	}
	return 1 << n.bits
}

func comparePortPrefixes(a, b portPrefix) int {
	return cmp.Or(
		cmp.Compare(a.depth(), b.depth()),
		cmp.Compare(a.protocol, b.protocol),
		cmp.Compare(a.port, b.port),
	)
}

func maskPort(port uint16, bits int) uint16 { return port &^ (0xffff >> bits) }

// rangePrefixes returns the fewest nodes that together cover exactly the ports from first to
// last. There are at most 30.
func rangePrefixes(protocol uint8, first, last uint16) []portPrefix {
	return appendRange(nil, protocol, first, last)
}

func appendRange(out []portPrefix, protocol uint8, first, last uint16) []portPrefix {
	for lo, hi := uint32(first), uint32(last); lo <= hi; {
		bits, size := 16, uint32(1)
		for bits > 0 && lo&(2*size-1) == 0 && lo+2*size-1 <= hi {
			bits--
			size *= 2
		}
		out = append(out, portPrefix{protocol, uint8(bits), uint16(lo)})
		lo += size
	}
	return out
}

func policyKey(table, class uint64, n portPrefix) abi.PolicyKey {
	return abi.PolicyKey{
		Table: table, Class: class, Protocol: n.protocol, PortBits: n.bits,
		PortBE: [2]byte{byte(n.port >> 8), byte(n.port)},
	}
}

// claim says what one rule decides for a node and everything below it.
type claim struct {
	node  portPrefix
	deny  bool
	audit bool // a deny drops nothing
	rule  int  // index in the table's rules
}

func (c claim) drops() bool { return c.deny && !c.audit }

// decision is a policy row without its key.
type decision struct {
	node    portPrefix
	verdict abi.Verdict // none only if audited, or in a table with tiers
	// audited says that a policy in audit mode would deny the node.
	audited bool
	rules   []int // the rules that led to the verdict, and those in audit mode that would deny; ascending
	// named says that it is a row for DNS names in a table with tiers, and plain that no requests are checked then.
	named, plain bool
	inside
}

// inside says what may be sent to a port, if that is checked.
type inside struct {
	// dns, if set, has the names that DNS questions may ask for. Only a node for a single
	// port has it.
	dns *policy.DNSRules
	// l7, if set, has the allowed requests.
	l7 *policy.L7Rules
}

func (d *decision) flags() (f uint8) {
	if d.audited {
		f |= abi.PolicyAudited
	}
	if d.named {
		f |= abi.PolicyOverrides
	}
	if d.plain {
		f |= abi.PolicyPlain
	}
	return f
}

// groupClaims returns the claims of each node, and these nodes, ancestors first.
func groupClaims(claims []claim) (byNode map[portPrefix][]claim, nodes []portPrefix) {
	byNode, nodes = make(map[portPrefix][]claim, len(claims)), make([]portPrefix, 0, len(claims))
	for _, c := range claims {
		if _, ok := byNode[c.node]; !ok {
			nodes = append(nodes, c.node)
		}
		byNode[c.node] = append(byNode[c.node], c)
	}
	slices.SortFunc(nodes, comparePortPrefixes)
	return byNode, nodes
}

// covers reports whether other is n or below it.
func (n portPrefix) covers(other portPrefix) bool {
	return n.isRoot() || n.protocol == other.protocol && n.bits <= other.bits && n.port == maskPort(other.port, int(n.bits))
}

// rank orders nodes so that each is followed by all that are below it.
func (n portPrefix) rank() uint32 { return uint32(n.protocol)<<24 | uint32(n.port)<<8 | uint32(n.bits) }

// resolve turns claims into rows for which the longest match decides. A node is denied if a
// claim for it or an ancestor denies; else it is allowed. If the nearest row above it says
// the same, a node needs no row of its own, unless DNS questions are checked there. It sorts claims.
func resolve(claims []claim, insideAt func(portPrefix) inside) []decision {
	if len(claims) == 0 {
		return nil
	}
	slices.SortFunc(claims, func(a, b claim) int { return cmp.Compare(a.node.rank(), b.node.rank()) })

	// state is what holds at a node, by its own claims and those of its ancestors.
	type state struct {
		own                []claim
		allow, deny, audit bool
		verdict            abi.Verdict
		audited            bool
		l7                 string
	}
	out := make([]decision, 0, len(claims))
	rules := make([]int, 0, len(claims)) // of all decisions
	var path []state                     // the node's ancestors that have claims
	for len(claims) > 0 {
		n, end := claims[0].node, 1
		for end < len(claims) && claims[end].node == n {
			end++
		}
		for len(path) > 0 && !path[len(path)-1].own[0].node.covers(n) {
			path = path[:len(path)-1]
		}
		var above state
		if len(path) > 0 {
			above = path[len(path)-1]
		}
		s := state{own: claims[:end], allow: above.allow, deny: above.deny, audit: above.audit}
		claims = claims[end:]
		for _, c := range s.own {
			s.allow, s.deny, s.audit = s.allow || !c.deny, s.deny || c.drops(), s.audit || c.deny && c.audit
		}
		d := decision{node: n}
		switch {
		case s.deny:
			d.verdict = abi.VerdictDeny
		case s.allow:
			d.verdict, d.audited, d.inside = abi.VerdictAllow, s.audit, insideAt(n)
		default:
			d.audited = true
		}
		s.verdict, s.audited = d.verdict, d.audited
		if d.l7 != nil {
			s.l7 = d.l7.Text()
		}
		path = append(path, s)
		if s.verdict == above.verdict && s.audited == above.audited && s.l7 == above.l7 && d.dns == nil {
			continue
		}
		first := len(rules)
		for i := range path {
			for _, c := range path[i].own {
				if c.drops() == s.deny {
					rules = append(rules, c.rule)
				}
			}
		}
		slices.Sort(rules[first:])
		d.rules = slices.Clip(slices.Compact(rules[first:]))
		out = append(out, d)
	}
	return out
}
