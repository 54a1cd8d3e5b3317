package netfilter

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/x/xtables"
)

var native = binary.NativeEndian

// opening selects packets that the forward chains of other firewalls must accept.
type opening struct {
	out        bool   // to the interface, not from it
	name       string // of the interface, as for matchIfname; empty: any
	mark, mask uint32
	// tracked selects replies, and connections to a port that the host has published by DNAT.
	tracked bool
}

// ownInterfaces returns the names of the interfaces to containers and of the tunnel, as for matchIfname.
func (c Config) ownInterfaces() []string {
	if c.Tunnel == "" {
		return []string{c.Interfaces}
	}
	return []string{c.Interfaces, c.Tunnel + "\x00"}
}

// narrowOpenings returns what containers and other nodes send, the replies to it, and the packets for published ports.
// The programs mark the packets that they have translated, and those whose sender they know to be in the cluster.
func narrowOpenings(c Config) (all []opening) {
	for _, name := range c.ownInterfaces() {
		all = append(all, opening{name: name}, opening{out: true, name: name, tracked: true})
	}
	const byHostOrAdopted = abi.MarkMask &^ (abi.MarkByHost ^ abi.MarkAdopted)
	all = append(all,
		opening{mark: abi.MarkAdmitted, mask: abi.MarkMask},
		opening{out: true, name: c.Interfaces, mark: abi.MarkByHost, mask: byHostOrAdopted},
		opening{out: true, name: c.Interfaces, mark: abi.MarkServed, mask: abi.MarkMask})
	if c.Tunnel != "" {
		all = append(all, opening{out: true, name: c.Tunnel + "\x00", mark: abi.MarkByTunnel, mask: abi.MarkMask})
		// With native routing, a backend on another node replies to a forwarded client without the tunnel.
		all = append(all, opening{mark: abi.MarkByHost, mask: abi.MarkMask, tracked: true})
	}
	return all
}

// openingsOf returns the rules for a chain. An agent replaces them if their number differs. So that number must be
// another one in a trial, and must not be the four of the last release.
func openingsOf(c Config) []opening {
	all := narrowOpenings(c)
	if c.Trial&LimitOpenings != 0 {
		for _, name := range c.ownInterfaces() {
			all = append(all, opening{out: true, name: name})
		}
	}
	return all
}

// matches returns the conditions of one rule, or of two. A chain of iptables-nft gets the matches of iptables, which
// otherwise could not list its own table.
func (o opening) matches(ofIptables bool) [][]expr.Any {
	s := selector{in: o.name}
	if o.out {
		s = selector{out: o.name}
	}
	match := s.match()
	switch {
	case o.mask != 0 && ofIptables:
		info := xt.Unknown(xtables.MarkInfo(o.mark, o.mask))
		match = append(match, &expr.Match{Name: "mark", Rev: xtables.MarkRevision, Info: &info})
	case o.mask != 0:
		match = append(match, markedIn(o.mask, o.mark)...)
	}
	with := func(more ...expr.Any) []expr.Any { return slices.Concat(match, more) }
	switch {
	case o.tracked && ofIptables:
		info := xt.Unknown(xtables.TrackedInfo())
		return [][]expr.Any{with(&expr.Match{Name: "conntrack", Rev: xtables.TrackedRevision, Info: &info})}
	case o.tracked:
		return [][]expr.Any{with(matchState(expr.CtStateBitESTABLISHED | expr.CtStateBitRELATED)...), with(matchTranslated()...)}
	}
	return [][]expr.Any{match}
}

// legacy returns the rule for iptables-legacy.
func (o opening) legacy(f xtables.Family) xtables.Rule {
	var matches []byte
	if o.mask != 0 {
		matches = xtables.Match("mark", xtables.MarkRevision, xtables.MarkInfo(o.mark, o.mask))
	}
	if o.tracked {
		matches = append(matches, xtables.Match("conntrack", xtables.TrackedRevision, xtables.TrackedInfo())...)
	}
	return f.Accept(o.name, o.out, comment, matches...)
}

// excludesNew reports whether the first packet of a connection cannot match iptables' match "conntrack".
func excludesNew(m *expr.Match) bool {
	info, ok := m.Info.(*xt.ConntrackMtinfo3)
	return ok && xtables.ExcludesNew(info.MatchFlags, info.InvertFlags, info.StateMask)
}
