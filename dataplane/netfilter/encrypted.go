package netfilter

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// Encrypted describes the packets that nodes send each other with IPsec.
type Encrypted struct {
	Nodes []netip.Addr // addresses of the other nodes
	Port  uint16       // UDP port of the tunnel
}

// rule adds a rule with these parts to a chain.
type rule func(parts ...[]expr.Any)

// leaveUntracked adds rules that keep packets of the encrypted tunnel out of connection tracking. Each node sees
// every packet twice, before and after IPsec, so the kernel would look up four connections for each.
func (e Encrypted) leaveUntracked(conn *nftables.Conn, table *nftables.Table, in, out rule) error {
	if len(e.Nodes) > 0 { // a fast path for the packets of containers
		out([]expr.Any{
			&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.NativeEndian.PutUint32(abi.MarkStraight)},
			&expr.Notrack{},
		}, verdict(expr.VerdictAccept))
	}
	for _, family := range []struct {
		set  string
		kind nftables.SetDatatype
		any  netip.Prefix
	}{
		{"nodes4", nftables.TypeIPAddr, netip.PrefixFrom(netip.IPv4Unspecified(), 0)},
		{"nodes6", nftables.TypeIP6Addr, netip.PrefixFrom(netip.IPv6Unspecified(), 0)},
	} {
		var nodes []nftables.SetElement
		for _, a := range e.Nodes {
			if a.Is4() == family.any.Addr().Is4() {
				nodes = append(nodes, nftables.SetElement{Key: a.AsSlice()})
			}
		}
		if len(nodes) == 0 {
			continue
		}
		set := &nftables.Set{Table: table, Name: family.set, KeyType: family.kind, Size: uint32(len(nodes))} // with a size, the kernel finds elements faster
		if err := conn.AddSet(set, nil); err != nil {
			return err
		}
		for some := range slices.Chunk(nodes, 2000) { // an attribute of netlink has at most 64 KiB
			if err := conn.SetAddElements(set, some); err != nil {
				return err
			}
		}
		for _, way := range []struct {
			add  rule
			node field
		}{{in, source}, {out, destination}} {
			// Only the first three parts, which load the address. The last two would compare it with a prefix.
			all := address(way.node, expr.CmpOpEq, family.any)
			among := append(all[:3:3], &expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID}, &expr.Notrack{}, &expr.Verdict{Kind: expr.VerdictAccept})
			way.add(protocol(unix.IPPROTO_ESP), among)
			way.add(toPort(unix.IPPROTO_UDP, e.Port), among)
		}
	}
	return nil
}
