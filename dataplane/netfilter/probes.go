package netfilter

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/mark"
)

// The ICMP types of a ping.
const (
	echoRequest4 = 8
	echoRequest6 = 128
)

// answerProbes adds the chain that answers the TCP probes of other nodes with a reset. The chain comes before the host's
// firewall, and needs no agent. So only the network can lose such a probe (docs/adr/0070-probes-take-the-way-of-containers.md).
//
// The chain also refuses the ping [mark.TCPQuery], by which other nodes learn that it exists. A kernel without the module
// nft_reject_inet gets no chain, and that is no error: other nodes then send no TCP probes.
func answerProbes(conn *nftables.Conn, table *nftables.Table, c Config) error {
	gateways := gatewaysOf(c.Ranges)
	if len(gateways) == 0 {
		return nil
	}
	add := addChain(conn, &nftables.Chain{
		Name: "probes", Table: table, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityRaw,
	})
	reset := []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}
	refuse := []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMPX_UNREACH, Code: unix.NFT_REJECT_ICMPX_NO_ROUTE}}
	for _, gateway := range gateways {
		isProbe := slices.Concat(address(destination, expr.CmpOpEq, netip.PrefixFrom(gateway, gateway.BitLen())), matchProbeDSCP(gateway))
		for _, port := range slices.Compact([]uint16{0, c.ClusterPort}) {
			add(isProbe, toPort(unix.IPPROTO_TCP, port), reset)
		}
		add(isProbe, matchTCPQuery(gateway), refuse)
	}
	err := conn.Flush()
	if err == nil || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil
	}
	return fmt.Errorf("chain probes: %w", err)
}

// gatewaysOf returns the node's own address in the first range of each family. Further ranges have none.
func gatewaysOf(ranges []netip.Prefix) (all []netip.Addr) {
	for _, r := range ranges {
		if !slices.ContainsFunc(all, func(a netip.Addr) bool { return a.Is4() == r.Addr().Is4() }) {
			all = append(all, r.Masked().Addr().Next())
		}
	}
	return all
}

// matchProbeDSCP matches packets with [mark.DSCP]. They must have the family of the address.
func matchProbeDSCP(family netip.Addr) []expr.Any {
	offset, mask, want := uint32(1), []byte{0xfc}, []byte{mark.DSCP << 2}
	if family.Is6() { // the traffic class begins after four bits
		offset, mask, want = 0, []byte{0x0f, 0xc0}, []byte{mark.DSCP >> 2, mark.DSCP & 3 << 6}
	}
	size := uint32(len(mask))
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: size},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: size, Mask: mask, Xor: make([]byte, size)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: want},
	}
}

// matchTCPQuery matches the ping [mark.TCPQuery] in the family of the address.
func matchTCPQuery(family netip.Addr) []expr.Any {
	icmp, request := byte(unix.IPPROTO_ICMP), byte(echoRequest4)
	if family.Is6() {
		icmp, request = unix.IPPROTO_ICMPV6, echoRequest6
	}
	return append(protocol(icmp),
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 0, Len: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{request}},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 8, Len: uint32(len(mark.TCPQuery))},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte(mark.TCPQuery)},
	)
}
