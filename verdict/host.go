package verdict

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/portless"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// defaultTunnelPort is the port of the tunnel if a [Question] names none.
const defaultTunnelPort = 8472

// hostOf returns the node whose address p has, if the node's policies apply to connections with other; otherwise nil.
// They do not apply between a node and its own containers, or between two of its addresses.
func hostOf(view fsm.View, p, other Party) *fsm.Endpoint {
	var found *fsm.Node
	for n := range view.Nodes() {
		if !hasAddress(n, p.Addr) {
			continue
		}
		ownContainer := other.Endpoint != nil && other.Endpoint.Node == n.Name
		ownAddress := other.Endpoint == nil && hasAddress(n, other.Addr)
		if ownContainer || ownAddress {
			return nil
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

// isAlwaysOpen reports whether no policy of a node can close a connection with other, as is_always_open() in
// bpf/include/policy/host.h does.
func isAlwaysOpen(view fsm.View, node string, other Party, q Question) bool {
	switch q.Protocol {
	case portless.IGMP:
		return true
	case portless.ESP:
		n, ok := view.Node(node)
		encrypts := ok && n.Encryption != nil
		return encrypts && other.Endpoint == nil && isOtherNode(view, other, other.Addr)
	case policy.ProtoUDP:
		dhcp := []uint16{67, 68, 546, 547}
		return q.Port == cmp.Or(q.TunnelPort, defaultTunnelPort) || slices.Contains(dhcp, q.Port)
	case policy.ProtoTCP:
		n, ok := view.Node(node)
		return ok && strings.HasSuffix(n.PeerAddress, ":"+strconv.Itoa(int(q.Port)))
	case policy.ProtoICMP, policy.ProtoICMPv6:
		neighbourDiscoveryAndMLD := []uint16{130, 131, 132, 133, 134, 135, 136, 137, 143}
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
// node, if the default denies that node and a rule names the range. Otherwise it returns got. judge_host() in
// bpf/include/policy/host.h does the same.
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
