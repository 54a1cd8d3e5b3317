package netfilter

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// Transit says which packets the host forwards only because varve has turned forwarding on. Our table drops these,
// unless they concern a container, the tunnel or a Service, or another program has asked for them since (ADR 154).
type Transit struct {
	IPv4 Closed `json:"ipv4,omitzero"`
	IPv6 Closed `json:"ipv6,omitzero"`
}

// Closed describes one address family of a host at the moment when varve turned forwarding on. The zero value: it has not.
type Closed struct {
	// All says that the host forwarded only packets from the interfaces in Except. Otherwise it forwarded all but those from Only.
	All    bool     `json:"all,omitempty"`
	Except []string `json:"except,omitempty"`
	Only   []string `json:"only,omitempty"`
	// Interfaces are those that the host had. Like Rules, they are from the first time, and outlast a reboot.
	Interfaces []string `json:"interfaces,omitempty"`
	// Rules identify the rules of other firewalls that had no effect, since the host did not forward.
	Rules []string `json:"rules,omitempty"`
}

// Lasting returns what outlasts a reboot. So the order in which a boot starts the agent, firewalls and links does not matter.
func (c Closed) Lasting() Closed { return Closed{Interfaces: c.Interfaces, Rules: c.Rules} }

// Any reports whether the host forwards any packet only because of varve.
func (c Closed) Any() bool { return c.All || len(c.Only) > 0 }

// Any reports the same for both families.
func (t Transit) Any() bool { return t.IPv4.Any() || t.IPv6.Any() }

var families = []byte{unix.NFPROTO_IPV4, unix.NFPROTO_IPV6}

func (t Transit) of(family byte) Closed {
	if family == unix.NFPROTO_IPV6 {
		return t.IPv6
	}
	return t.IPv4
}

// transitChain returns the name of the chain that drops the packets of a family.
func transitChain(family byte) string {
	if family == unix.NFPROTO_IPV6 {
		return "transit6"
	}
	return "transit4"
}

// grant has the packets of one family that other programs want the host to forward.
type grant struct {
	selectors  []selector
	translated bool   // also those whose destination the host has changed
	by         string // a chain that asks for any of them
}

// grants returns the result of grantOf for both families.
func (t Transit) grants(rules []hostRule) [2]grant {
	return [2]grant{t.IPv4.grantOf(families[0], rules), t.IPv6.grantOf(families[1], rules)}
}

// grantOf returns what the host's rules ask for. Docker, libvirt and VPNs would have turned forwarding on themselves.
// They add rules that accept or masquerade their packets, mostly for an interface of their own.
func (c Closed) grantOf(family byte, rules []hostRule) (g grant) {
	seen := map[selector]bool{{}: true}
	for _, r := range rules {
		if !c.Any() || !r.hasFamily(family) || !c.isAskedBy(r) {
			continue
		}
		if r.action == translates {
			g.translated, g.by = true, r.chain
		} else if !seen[r.selector] {
			seen[r.selector] = true
			g.selectors, g.by = append(g.selectors, r.selector), r.chain
		}
	}
	return g
}

func (c Closed) isAskedBy(r hostRule) bool {
	isNew := !slices.Contains(c.Rules, r.key())
	switch r.action {
	case translates: // kube-proxy and portmap have chains of their own, and may be there first
		return r.nested || isNew
	case accepts:
		forNewInterface := c.lacks(r.in) || c.lacks(r.out)
		isExact := !r.narrower && !r.inverted
		return !r.tracked && (forNewInterface || (isNew && isExact))
	case masquerades: // a VPN client masquerades all that leaves through its interface, also if the host is no router
		isClient := c.lacks(r.out) && r.selector == selector{out: r.out, protocol: r.protocol, port: r.port}
		return !isClient && (c.lacks(r.in) || (isNew && !r.narrower))
	default:
		return false
	}
}

// lacks reports whether a rule names interfaces of which the host had none.
func (c Closed) lacks(pattern string) bool {
	return pattern != "" && !slices.ContainsFunc(c.Interfaces, func(name string) bool { return strings.HasPrefix(name+"\x00", pattern) })
}

// IdleRules returns the value for [Closed.Rules] of both families. Call it before forwarding is turned on.
func (r *Rules) IdleRules() (ipv4, ipv6 []string, err error) {
	rules, err := r.allHostRules()
	keys := func(family byte) []string {
		found := map[string]bool{}
		for _, rule := range rules {
			alwaysAsks := rule.action == translates && rule.nested
			if rule.action != drops && !alwaysAsks && rule.hasFamily(family) {
				found[rule.key()] = true
			}
		}
		return slices.Sorted(maps.Keys(found))
	}
	return keys(unix.NFPROTO_IPV4), keys(unix.NFPROTO_IPV6), err
}

// NeedForwarding returns for each family a chain of another program that has asked for forwarding since t, or "".
func (r *Rules) NeedForwarding(t Transit) (ipv4, ipv6 string, err error) {
	rules, err := r.allHostRules()
	grants := t.grants(rules)
	return grants[0].by, grants[1].by, err
}

func (r *Rules) allHostRules() (rules []hostRule, err error) {
	err = r.inNetns(func(conn *nftables.Conn) error {
		rules, err = readHostRules(conn, true)
		if err != nil {
			return err
		}
		legacy, err := legacyHostRules(true)
		rules = append(rules, legacy...)
		return err
	})
	return rules, err
}

// LimitsTransit reports for each family whether a table of an earlier agent drops forwarded packets.
func (r *Rules) LimitsTransit(table string) (ipv4, ipv6 bool, err error) {
	err = r.inNetns(func(conn *nftables.Conn) error {
		chains, err := listChains(conn)
		for _, ch := range chains {
			ipv4 = ipv4 || (ch.Table.Name == table && ch.Name == transitChain(unix.NFPROTO_IPV4))
			ipv6 = ipv6 || (ch.Table.Name == table && ch.Name == transitChain(unix.NFPROTO_IPV6))
		}
		return err
	})
	return ipv4, ipv6, err
}

// addTransit adds the chains of c.Transit to our table.
func addTransit(conn *nftables.Conn, table *nftables.Table, c Config) error {
	if !c.Transit.Any() {
		return nil
	}
	accept := verdict(expr.VerdictAccept)
	limit := addTransitHooks(conn, table)
	for _, own := range c.ownInterfaces() {
		limit(matchIfname(expr.MetaKeyIIFNAME, expr.CmpOpEq, own), accept)
		limit(matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpEq, own), accept)
	}
	for _, name := range c.Adopted {
		limit(selector{in: name + "\x00"}.match(), accept)
		limit(selector{out: name + "\x00"}.match(), accept)
	}
	for _, mark := range []uint32{abi.MarkAdmitted, abi.MarkByHost, abi.MarkByTunnel} {
		limit(marked(mark), accept)
	}
	for _, r := range c.Cluster {
		limit(address(destination, expr.CmpOpEq, r), accept)
	}
	return eachClosed(conn, table, c, limit, func(add rule, family byte) error {
		if c.Trial&LimitTransit != 0 {
			return watch(conn, table, add, LimitTransit, family)
		}
		add([]expr.Any{&expr.Counter{}}, verdict(expr.VerdictDrop))
		return nil
	})
}

// addTransitHooks adds a chain that all routed packets pass, and returns it.
//
// With br_netfilter, frames that a bridge switches pass the same hooks. Only after routing can a rule tell them from
// routed packets: there they have no incoming interface.
func addTransitHooks(conn *nftables.Conn, table *nftables.Table) rule {
	const name = "transit"
	base := func(chain string, hook *nftables.ChainHook) rule {
		return addChain(conn, &nftables.Chain{
			Name: chain, Table: table, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: nftables.ChainPriorityMangle,
		})
	}
	limit := addChain(conn, &nftables.Chain{Name: name, Table: table})
	enter := []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: name}}
	bridges := slices.Concat(matchIfname(metaIIFKind, expr.CmpOpEq, "bridge\x00"), matchIfname(metaOIFKind, expr.CmpOpEq, "bridge\x00"))
	forward := base("forwarded", nftables.ChainHookForward)
	forward(bridges, verdict(expr.VerdictAccept))
	forward(enter)
	// The host's own neighbour discovery has an incoming interface, too.
	isRemote := func(source bool) []expr.Any {
		return append([]expr.Any{&expr.Fib{Register: 1, FlagSADDR: source, FlagDADDR: !source, ResultADDRTYPE: true}},
			compare(expr.CmpOpEq, unix.RTN_UNICAST)...)
	}
	linkLocal := address(destination, expr.CmpOpEq, netip.MustParsePrefix("fe80::/10"))
	routed := base("between_bridges", nftables.ChainHookPostrouting)
	routed(bridges, linkLocal, verdict(expr.VerdictAccept))
	routed(bridges, isRemote(true), isRemote(false), enter)
	return limit
}

// eachClosed adds a chain for each closed family, to which limit leads. end adds the rules for what nobody has asked for.
func eachClosed(conn *nftables.Conn, table *nftables.Table, c Config, limit rule, end func(add rule, family byte) error) error {
	accept := verdict(expr.VerdictAccept)
	for i, family := range families {
		closed, g := c.Transit.of(family), c.grants[i]
		if !closed.Any() {
			continue
		}
		add := addChain(conn, &nftables.Chain{Name: transitChain(family), Table: table})
		enter := slices.Concat(matchFamily(family), []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: transitChain(family)}})
		if closed.All {
			limit(enter)
		}
		for _, name := range closed.Only {
			limit(selector{in: name + "\x00"}.match(), enter)
		}
		for _, name := range closed.Except {
			add(selector{in: name + "\x00"}.match(), accept)
		}
		for _, s := range g.selectors {
			add(s.match(), accept)
		}
		if g.translated {
			add(matchTranslated(), accept)
		}
		add(matchReply(), accept) // also those of a Service's backend, at an interface without programs
		add(matchState(expr.CtStateBitRELATED), accept)
		if err := end(add, family); err != nil {
			return err
		}
	}
	return nil
}

// addLastingTransit adds the chains that outlast varve if others need forwarding. They close only the paths between
// the interfaces that the host had, because nobody follows new rules any more.
func addLastingTransit(conn *nftables.Conn, table *nftables.Table, c Config) error {
	return eachClosed(conn, table, c, addTransitHooks(conn, table), func(add rule, family byte) error {
		name := transitChain(family) + "_closed"
		to := addChain(conn, &nftables.Chain{Name: name, Table: table})
		for _, old := range c.Transit.of(family).Interfaces {
			add(selector{in: old + "\x00"}.match(), []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: name}})
			to(selector{out: old + "\x00"}.match(), []expr.Any{&expr.Counter{}}, verdict(expr.VerdictDrop))
		}
		return nil
	})
}

func (s selector) match() (all []expr.Any) {
	if s.in != "" {
		all = append(all, matchIfname(expr.MetaKeyIIFNAME, expr.CmpOpEq, s.in)...)
	}
	if s.out != "" {
		all = append(all, matchIfname(expr.MetaKeyOIFNAME, expr.CmpOpEq, s.out)...)
	}
	if s.src.IsValid() {
		all = append(all, address(source, expr.CmpOpEq, s.src)...)
	}
	if s.dst.IsValid() {
		all = append(all, address(destination, expr.CmpOpEq, s.dst)...)
	}
	if s.protocol != 0 {
		all = append(all, protocol(s.protocol)...)
	}
	if s.port != 0 {
		all = append(all, matchPort(s.port)...)
	}
	return all
}

func matchFamily(family byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{family}}}
}

// matchReply matches the packets that go to the side which has opened their connection.
func matchReply() []expr.Any {
	return []expr.Any{&expr.Ct{Register: 1, Key: expr.CtKeyDIRECTION}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{1}}}
}

// matchTranslated matches the packets of connections whose destination netfilter has changed.
func matchTranslated() []expr.Any {
	const dstNAT = 1 << 5 // IPS_DST_NAT
	match := matchState(dstNAT)
	match[0] = &expr.Ct{Register: 1, Key: expr.CtKeySTATUS}
	return match
}
