package netfilter

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Detour leads the datagrams of a connected UDP socket of the node to another backend. Only its owner could connect it again.
type Detour struct {
	Port    uint16 // of the socket
	Peer    netip.AddrPort
	Backend netip.AddrPort // not valid: there is none, and sending fails
}

// MaxDetours limits [Config.Detours]. The first packet of each flow passes their rules.
const MaxDetours = 512

// beforeDNAT is the priority of the chain with the detours. It comes before what kube-proxy has left.
var beforeDNAT = nftables.ChainPriorityRef(*nftables.ChainPriorityNATDest - 1)

// addDetours adds the rules for the first packets of flows that the node sends, and that it receives.
func addDetours(add, addIncoming rule, all []Detour) {
	for _, d := range all {
		peer := d.Peer.Addr()
		host := netip.PrefixFrom(peer, peer.BitLen())
		// A late reply of the peer would open a flow without the translation, and the socket's datagrams would belong to that.
		late := slices.Concat(address(source, expr.CmpOpEq, host), betweenPorts(d.Peer.Port(), d.Port), verdict(expr.VerdictDrop))
		add(late)
		addIncoming(late)
		match := slices.Concat(address(destination, expr.CmpOpEq, host), betweenPorts(d.Port, d.Peer.Port()))
		if !d.Backend.IsValid() {
			add(match, verdict(expr.VerdictDrop))
			continue
		}
		family := uint32(unix.NFPROTO_IPV4)
		if peer.Is6() {
			family = unix.NFPROTO_IPV6
		}
		add(match, []expr.Any{
			&expr.Immediate{Register: 1, Data: d.Backend.Addr().AsSlice()},
			&expr.Immediate{Register: 2, Data: binaryutil.BigEndian.PutUint16(d.Backend.Port())},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: family, RegAddrMin: 1, RegProtoMin: 2},
		})
	}
}

// betweenPorts matches datagrams from one port to another.
func betweenPorts(from, to uint16) []expr.Any {
	return append(toPort(unix.IPPROTO_UDP, to),
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binaryutil.BigEndian.PutUint16(from)})
}
