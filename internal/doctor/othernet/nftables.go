package othernet

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"

	"github.com/varve-net/varve/internal/x/nftcomment"
	"github.com/varve-net/varve/internal/x/xtables"
)

// nftablesTables notes the tables that networks have of their own, and returns those of iptables-nft.
func (s *survey) nftablesTables() (tables []table, err error) {
	conn := &nftables.Conn{}
	all, err := conn.ListTables()
	if err != nil {
		return nil, fmt.Errorf("nftables: %w", err)
	}
	for _, t := range all {
		family := map[nftables.TableFamily]string{nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6"}[t.Family]
		read := func(name string) (xtables.Chain, error) { return readChain(conn, t, name) }
		n := ofTable(t.Name)
		switch {
		case family == "":
		case slices.Contains(iptablesTables, t.Name):
			tables = append(tables, table{command: family + "tables-nft", name: t.Name, chain: read})
		case n != nil:
			o, err := s.tableObject(n, read)
			if err != nil {
				return tables, fmt.Errorf("nftables: table %s: %w", t.Name, err)
			}
			o.Name = "table " + t.Name
			o.Commands = []string{"nft delete table " + family + " " + t.Name}
			s.add(n, o)
		}
	}
	return tables, nil
}

// tableObject describes a table of a network. Of flannel's two chains, only postrtg acts.
func (s *survey) tableObject(n *Network, read func(string) (xtables.Chain, error)) (Object, error) {
	if n != Flannel {
		return Object{Kind: ChainKind}, nil
	}
	forward, err := read("forward")
	if err != nil {
		return Object{}, err
	}
	s.chainObject(n, forward)
	masquerade, err := read("postrtg")
	return s.chainObject(n, masquerade), err
}

// readChain asks the kernel for the rules of one chain. For a chain that does not exist, the kernel gives none.
func readChain(conn *nftables.Conn, t *nftables.Table, name string) (chain xtables.Chain, err error) {
	rules, err := conn.GetRules(t, &nftables.Chain{Name: name, Table: t})
	if err != nil || len(rules) == 0 {
		return chain, err
	}
	for _, r := range rules {
		chain.Rules = append(chain.Rules, summarise(r, t.Family == nftables.TableFamilyIPv6))
	}
	if name == "FORWARD" {
		head, err := conn.ListChain(t, name)
		if err != nil {
			return chain, err
		}
		chain.Drops = head.Policy != nil && *head.Policy == nftables.ChainPolicyDrop
	}
	return chain, nil
}

func summarise(r *nftables.Rule, ipv6 bool) (s xtables.Summary) {
	if comment := nftcomment.Of(r.UserData); comment != "" {
		s.Comments = []string{comment}
	}
	size, sourceAt := net.IPv4len, uint32(12)
	if ipv6 {
		size, sourceAt = net.IPv6len, 8
	}
	var mask []byte // of the address that was loaded last; nil: something else was
	for _, e := range r.Exprs {
		loaded := mask
		mask = nil
		switch e := e.(type) {
		case *expr.Payload:
			isAddress := e.Offset == sourceAt || e.Offset == sourceAt+uint32(size)
			if e.Base == expr.PayloadBaseNetworkHeader && isAddress {
				mask = bytes.Repeat([]byte{0xff}, int(e.Len)) // a prefix of whole bytes is loaded without the rest
			}
		case *expr.Bitwise:
			if loaded != nil {
				mask = e.Mask
			}
		case *expr.Cmp:
			s.Selects = true
			if loaded != nil && e.Op == expr.CmpOpEq {
				s.Addresses = append(s.Addresses, xtables.MaskedPrefix(slices.Concat(e.Data, make([]byte, size))[:size], loaded))
			}
		case *expr.Match:
			comment, isComment := e.Info.(*xt.Comment)
			s.Selects = s.Selects || !isComment
			if isComment {
				s.Comments = append(s.Comments, string(*comment))
			}
		case *expr.Verdict:
			s.Target = e.Chain
		case *expr.Masq:
			s.Target = "MASQUERADE"
		case *expr.Target:
			s.Target, s.DNAT = e.Name, dnatAddress(e)
		case *expr.Counter:
		default:
			s.Selects = true
		}
	}
	return s
}

// dnatAddress returns the address of the target DNAT, and the zero address for any other.
func dnatAddress(t *expr.Target) netip.Addr {
	var to []byte
	switch info := t.Info.(type) {
	case *xt.NatRange2:
		to = info.MinIP
	case *xt.NatRange:
		to = info.MinIP
	case *xt.NatIPv4MultiRangeCompat:
		if len(*info) > 0 {
			to = (*info)[0].MinIP
		}
	}
	a, ok := netip.AddrFromSlice(to)
	if !ok || t.Name != "DNAT" {
		return netip.Addr{}
	}
	return a.Unmap()
}
