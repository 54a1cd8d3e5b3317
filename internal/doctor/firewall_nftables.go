//go:build linux

package doctor

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/nftcomment"
)

// NftablesChains returns the input chains of nftables, which include those of iptables-nft, except for varve's own.
func NftablesChains() (chains []FirewallChain, err error) {
	conn := &nftables.Conn{}
	all, err := conn.ListChains()
	if err != nil {
		return nil, fmt.Errorf("nftables: %w", err)
	}
	for _, c := range all {
		family := map[nftables.TableFamily]string{
			nftables.TableFamilyINet: "inet", nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6",
		}[c.Table.Family]
		isInput := c.Hooknum != nil && *c.Hooknum == *nftables.ChainHookInput
		if family == "" || !isInput || strings.HasPrefix(c.Table.Name, "varve") {
			continue
		}
		name := family + " " + c.Table.Name + " " + c.Name
		t := &table{conn, c.Table, map[string][]*nftables.Rule{}}
		chain := FirewallChain{
			Name: "chain " + name, ipv4: family != "ip6", ipv6: family != "ip", start: c.Name, steps: t.steps,
			accepts: c.Policy == nil || *c.Policy == nftables.ChainPolicyAccept, tool: "nft insert rule " + name,
		}
		switch ofIptables := family != "inet" && c.Table.Name == "filter" && c.Name == "INPUT"; {
		case c.Table.Name == "firewalld":
			chain.tool = "firewall-cmd"
		case ofIptables && slices.ContainsFunc(all, func(c *nftables.Chain) bool { return c.Name == "ufw-before-input" }):
			chain.tool = "ufw"
		case ofIptables:
			chain.tool = family + "tables"
		}
		chains = append(chains, chain)
	}
	return chains, nil
}

// table reads the chains of a table when a packet reaches them.
type table struct {
	conn *nftables.Conn
	*nftables.Table
	rules map[string][]*nftables.Rule
}

func (t *table) steps(chain string, p FirewallPacket) (steps []step, err error) {
	if _, read := t.rules[chain]; !read {
		rules, err := t.conn.GetRules(t.Table, &nftables.Chain{Name: chain, Table: t.Table})
		if err != nil {
			return nil, err
		}
		t.rules[chain] = rules
	}
	for _, r := range t.rules[chain] {
		steps = append(steps, t.step(r, p))
	}
	return steps, nil
}

var verdicts = map[expr.VerdictKind]action{
	expr.VerdictAccept: accept, expr.VerdictQueue: accept, expr.VerdictDrop: drop,
	expr.VerdictReturn: leave, expr.VerdictJump: jump, expr.VerdictGoto: goTo,
}

// step runs a rule's expressions.
func (t *table) step(r *nftables.Rule, p FirewallPacket) step {
	if text := nftcomment.Of(r.UserData); strings.HasPrefix(text, "varve:") {
		return step{applies: is(p.Index < 0), action: accept} // the agent's rule for packets to its proxies
	}
	s := step{applies: yes}
	// value is what was loaded last; nil: it is not known. A comparison uses it up, because the library leaves out
	// expressions that it does not know, and these may load another.
	var value []byte
	for _, e := range r.Exprs {
		loaded, holds := []byte(nil), yes
		switch e := e.(type) {
		case *expr.Meta, *expr.Payload, *expr.Ct:
			if value == nil { // otherwise a concatenation
				loaded = load(e, p)
			}
		case *expr.Bitwise:
			for i := 0; len(value) >= len(e.Mask) && i < min(len(e.Mask), len(e.Xor)); i++ {
				loaded = append(loaded, value[i]&e.Mask[i]^e.Xor[i])
			}
		case *expr.Cmp:
			holds = compare(value, e.Op, e.Data)
		case *expr.Range:
			holds = min(compare(value, expr.CmpOpGte, e.FromData), compare(value, expr.CmpOpLte, e.ToData)).invertedIf(e.Op == expr.CmpOpNeq)
		case *expr.Lookup:
			holds = t.contains(e.SetName, value).invertedIf(e.Invert)
			if e.IsDestRegSet && e.DestRegister == unix.NFT_REG_VERDICT {
				s.action = accept // the library does not decode the verdicts of a map
			}
		case *expr.Match:
			holds = match(e, p)
		case *expr.Verdict:
			s.action, s.target = verdicts[e.Kind], e.Chain
		case *expr.Target:
			s.action = targets[e.Name]
		case *expr.Reject:
			s.action = drop
		case *expr.Queue, *expr.SynProxy:
			s.action = accept
		case *expr.Counter, *expr.Log:
		default:
			holds = maybe
		}
		value, s.applies = loaded, min(s.applies, holds)
		if s.applies == no {
			break
		}
	}
	return s
}

// stateNew is the bit of a new connection, in nftables and in iptables.
const stateNew = 8

// load returns the packet's value for an expression, or nil if it is not known.
func load(e expr.Any, p FirewallPacket) []byte {
	number := func(n int) []byte { return binary.NativeEndian.AppendUint32(nil, uint32(n)) }
	family, protocolAt := byte(unix.NFPROTO_IPV4), uint32(9)
	if p.IPv6 {
		family, protocolAt = unix.NFPROTO_IPV6, 6
	}
	switch e := e.(type) {
	case *expr.Meta:
		name := make([]byte, unix.IFNAMSIZ)
		copy(name, p.Interface)
		return map[expr.MetaKey][]byte{
			expr.MetaKeyIIFNAME: name, expr.MetaKeyIIF: number(p.Index), expr.MetaKeyNFPROTO: {family}, expr.MetaKeyL4PROTO: {p.Protocol},
		}[e.Key]
	case *expr.Ct:
		return map[expr.CtKey][]byte{expr.CtKeySTATE: number(stateNew), expr.CtKeySTATUS: number(0)}[e.Key]
	case *expr.Payload:
		if e.Base == expr.PayloadBaseTransportHeader && e.Offset == 2 && e.Len == 2 {
			return binary.BigEndian.AppendUint16(nil, p.Port)
		}
		if e.Base == expr.PayloadBaseNetworkHeader && e.Offset == protocolAt && e.Len == 1 {
			return []byte{p.Protocol}
		}
	}
	return nil
}

// compare compares as many bytes as data has. So a name can be compared with a prefix.
func compare(value []byte, op expr.CmpOp, data []byte) truth {
	if value == nil || len(value) < len(data) {
		return maybe
	}
	order := bytes.Compare(value[:len(data)], data)
	return is(map[expr.CmpOp]bool{
		expr.CmpOpEq: order == 0, expr.CmpOpNeq: order != 0, expr.CmpOpLt: order < 0,
		expr.CmpOpLte: order <= 0, expr.CmpOpGt: order > 0, expr.CmpOpGte: order >= 0,
	}[op])
}

// contains says whether a set has the value.
func (t *table) contains(name string, value []byte) truth {
	if value == nil {
		return maybe
	}
	set, err := t.conn.GetSetByName(t.Table, name)
	if err != nil {
		return maybe
	}
	elements, err := t.conn.GetSetElements(set)
	if err != nil {
		return maybe
	}
	// An interval is two elements: its first value, and the one after its last. So the nearest below the value decides.
	var nearest *nftables.SetElement
	for i, e := range elements {
		switch order := bytes.Compare(e.Key, value); {
		case len(e.Key) != len(value):
			return maybe
		case order == 0 && !e.IntervalEnd:
			return yes
		case order > 0 || !set.Interval:
		case nearest == nil, bytes.Compare(e.Key, nearest.Key) > 0, bytes.Equal(e.Key, nearest.Key) && !e.IntervalEnd:
			nearest = &elements[i]
		}
	}
	return is(nearest != nil && !nearest.IntervalEnd)
}

// match judges a condition of iptables.
func match(m *expr.Match, p FirewallPacket) truth {
	within := func(first, last uint16) truth { return is(first <= p.Port && p.Port <= last) }
	anySource := [2]uint16{0, 65535}
	switch info := m.Info.(type) {
	case *xt.Comment:
		return yes
	case *xt.Tcp:
		return min(within(info.DstPorts[0], info.DstPorts[1]).invertedIf(info.InvFlags&xt.TcpInvDestPorts != 0),
			max(maybe, is(info.SrcPorts == anySource && info.FlagsMask == 0 && info.Option == 0)))
	case *xt.Udp:
		return min(within(info.DstPorts[0], info.DstPorts[1]).invertedIf(info.InvFlags&xt.UdpInvDestPorts != 0),
			max(maybe, is(info.SrcPorts == anySource)))
	case *xt.ConntrackMtinfo3:
		if xt.ConntrackFlags(info.MatchFlags)&^xt.ConntrackStateAlias == xt.ConntrackState {
			return is(info.StateMask&stateNew != 0).invertedIf(xt.ConntrackFlags(info.InvertFlags)&xt.ConntrackState != 0)
		}
	case *xt.Unknown:
		// struct xt_multiport_v1: which ports (1: destination), how many, 15 ports, whether each begins a range, inverted.
		isMultiport := m.Name == "multiport" && m.Rev == 1
		if b := *info; isMultiport && len(b) >= 48 && b[0] == 1 {
			port := func(i int) uint16 { return binary.NativeEndian.Uint16(b[2+2*i:]) }
			found := no
			for i := range min(int(b[1]), 15) {
				found = max(found, within(port(i), port(i+int(b[32+i]&1))))
			}
			return found.invertedIf(b[47] != 0)
		}
	}
	return maybe
}
