package verdict

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// defaultTunnelPort is the port of the tunnel if a [Question] names none.
const defaultTunnelPort = 8472

// hostOf returns the node whose address p has, if the node's policies apply to connections with other; otherwise nil.
// They do not apply between two of its addresses. For its own containers they need [fsm.CorrectionStrictHostFirewall].
func hostOf(view fsm.View, p, other Party) *fsm.Endpoint {
	var found *fsm.Node
	for n := range view.Nodes() {
		if !hasAddress(n, p.Addr) {
			continue
		}
		ownContainer := other.Endpoint != nil && other.Endpoint.Node == n.Name
		ownAddress := other.Endpoint == nil && hasAddress(n, other.Addr)
		if ownAddress || (ownContainer && !view.Corrected(fsm.CorrectionStrictHostFirewall)) {
			return nil
		}
		if ownContainer { // several nodes may have the address, but the container reaches its own one
			host, _, _ := projections.HostOf(view, n)
			return host
		}
		// If an address has moved, the node that had it may be dead. The node that has it now has said so later.
		if found == nil || n.Revision > found.Revision {
			found = n
		}
	}
	if found == nil {
		return nil
	}
	// No container reaches a link-local address of another node.
	if other.Endpoint != nil && !slices.Contains(found.Addresses, p.Addr) && p.Addr.IsLinkLocalUnicast() {
		return nil
	}
	host, _, _ := projections.HostOf(view, found)
	return host
}

func hasAddress(n *fsm.Node, a netip.Addr) bool {
	return !n.Left && (slices.Contains(n.Addresses, a) || slices.Contains(n.LocalAddresses, a))
}

// dhcpPorts are the destination ports of a node that is a DHCP client, for each direction.
var dhcpPorts = [2][]uint16{policy.Egress: {67, 547}, policy.Ingress: {68, 546}}

// neighbourDiscoveryAndMLD are types of ICMPv6.
var neighbourDiscoveryAndMLD = []uint16{130, 131, 132, 133, 134, 135, 136, 137, 143}

// peerPort returns the port at which other nodes reach a node's agent.
func peerPort(n *fsm.Node) (uint16, bool) {
	port, err := strconv.ParseUint(n.PeerAddress[strings.LastIndexByte(n.PeerAddress, ':')+1:], 10, 16)
	return uint16(port), err == nil
}

// isPeerNode reports whether other is another node, of this cluster or of a connected one.
func isPeerNode(view fsm.View, node string, other Party, addr netip.Addr) bool {
	if !addr.IsValid() {
		return other.Identity == abi.IdentityRemoteNode
	}
	return other.Endpoint == nil && IsNode(view, node, addr)
}

// isAlwaysOpen reports whether no policy of a node can close a connection with other, as is_always_open() in
// bpf/include/policy/host_open.h does. addr is the address of other, if it has one.
func isAlwaysOpen(view fsm.View, node string, d policy.Direction, other Party, addr netip.Addr, q Question) bool {
	strict := view.Corrected(fsm.CorrectionStrictHostFirewall)
	ownContainer := other.Endpoint != nil && other.Endpoint.Node == node
	if ownContainer && q.Protocol != policy.ProtoTCP {
		return false
	}
	switch q.Protocol {
	case policy.IGMP:
		return true
	case policy.ESP:
		n, ok := view.Node(node)
		encrypts := ok && n.Encryption != nil
		return encrypts && other.Endpoint == nil && isOtherNode(view, other, other.Addr)
	case policy.ProtoUDP:
		if q.Port == cmp.Or(q.TunnelPort, defaultTunnelPort) {
			return !strict || isPeerNode(view, node, other, addr)
		}
		return slices.Contains(dhcpPorts[d], q.Port) || (!strict && slices.Contains(dhcpPorts[1-d], q.Port))
	case policy.ProtoTCP:
		n, ok := view.Node(node)
		if !ok {
			return false
		}
		if port, has := peerPort(n); !has || port != q.Port {
			return false
		}
		admitsAnybody := d == policy.Ingress && OpenFor(view, cmp.Or(q.TimeNS, view.TimeNS())) != ""
		return !strict || admitsAnybody || isPeerNode(view, node, other, addr)
	case policy.ProtoICMP, policy.ProtoICMPv6:
		if q.Protocol == policy.ProtoICMPv6 && slices.Contains(neighbourDiscoveryAndMLD, q.Port) {
			return true
		}
		mayBeProbe := isPing(q) && other.Endpoint == nil
		linkLocalIPv4 := !other.Addr.Is6() && other.Addr.IsLinkLocalUnicast()
		isGateway := func(r netip.Prefix) bool { return r.Addr().Next() == other.Addr }
		for n := range view.AllNodes() {
			switch {
			case n.Name == node || n.Left:
			case n.Cluster() == "" && slices.Contains(n.Addresses, other.Addr):
				return true
			case view.Corrected(fsm.CorrectionExactPeers) && slices.Contains(n.LocalAddresses, other.Addr) && !linkLocalIPv4:
				return true
			case n.Cluster() != "" && mayBeProbe && slices.ContainsFunc(n.EndpointCIDRs, isGateway):
				return true
			}
		}
	}
	return false
}

// byLinkRange returns the answer of a node's policy for the range that contains the IPv6 link-local address of another
// node, if the default denies that node and a rule names the range. Otherwise it returns got. decide_for_host() in
// bpf/include/policy/host_flow.h does the same.
func byLinkRange(t *projections.Tables, asked projections.Question, addr netip.Addr, got projections.Answer) (projections.Answer, error) {
	isNode := policy.EntityRemoteNode.MatchesIdentity(uint32(asked.Peer)) && asked.Peer&abi.PeerCIDR == 0
	deniedByDefault := got.Default && got.Ref.Flags&abi.PolicyEnforced != 0
	isLinkLocalOfNode := isNode && addr.Is6() && addr.IsLinkLocalUnicast()
	if asked.Endpoint != projections.HostID || !isLinkLocalOfNode || !deniedByDefault {
		return got, nil
	}
	for bits := addr.BitLen() - 1; bits >= 0; bits-- {
		row, ok := t.IPCache.Get(projections.PrefixFrom(netip.PrefixFrom(addr, bits)))
		if !ok {
			continue
		}
		asked.Peer = row.Value.Peer
		if inRange, err := t.Verdict(asked); err != nil || (asked.Peer&abi.PeerCIDR != 0 && abi.IsOwnClass(inRange.Class)) {
			return inRange, err
		}
		break
	}
	return got, nil
}
