package verdict

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// Reasons for protocols without ports, such as GRE.
const (
	// ProtocolClosed: the policies in Side.Isolated select the subject, in any direction. No rule can allow the protocol.
	ProtocolClosed Reason = "protocol closed by policy"
	// ProtocolNotEnabled: the cluster lacks [fsm.CorrectionOtherProtocols].
	ProtocolNotEnabled Reason = "unknown protocol: the cluster lacks the correction other-protocols"
	// ProtocolOtherNode: the other end is another node, where a container would count as its own node.
	ProtocolOtherNode Reason = "protocol closed between containers and other nodes"
	// ProtocolOwnNode: the container opens a flow to its node, which might unpack the packets.
	ProtocolOwnNode Reason = "protocol closed to the node, unless the node sends first"
	// ProtocolHeader: in IPv6, the protocol is an extension header that hides the rest of the packet.
	ProtocolHeader Reason = "refused extension header of IPv6"
)

// multicast is the reason for packets of any protocol between a container and such an address.
const multicast Reason = "containers have no multicast and no broadcast"

func isMulticast(a netip.Addr) bool {
	return a.IsMulticast() || a == netip.AddrFrom4([4]byte{255, 255, 255, 255})
}

// closesProtocol reports whether r denies a protocol, whatever the policies are.
func (r Reason) closesProtocol() bool {
	return slices.Contains([]Reason{ProtocolNotEnabled, ProtocolOtherNode, ProtocolOwnNode, ProtocolHeader, multicast}, r)
}

// portlessSide returns the verdict of a container's hook on a protocol without ports, as judge_portless() in
// bpf/include/policy/policy.h does. No table has rows for it. addr is the other party's address, if it has one.
func (by decider) portlessSide(d policy.Direction, e *fsm.Endpoint, other Party, addr netip.Addr, protocol uint8) Side {
	view := by.view
	if addr.Is6() && policy.IsRefusedHeader(protocol) {
		return Side{Reason: ProtocolHeader}
	}
	if !view.Corrected(fsm.CorrectionOtherProtocols) {
		return Side{Reason: ProtocolNotEnabled}
	}
	s := portlessPolicy(view, by.policies, e)
	if !s.Allowed || other.Endpoint != nil {
		return s
	}
	if isOwnNode(view, e, other, addr) {
		if d == policy.Egress && policy.CarriesPackets(protocol) {
			return Side{Reason: ProtocolOwnNode}
		}
		return s
	}
	if isOtherNode(view, other, addr) {
		return Side{Reason: ProtocolOtherNode}
	}
	return s
}

// portlessPolicy returns what policies and the node's modes decide about a protocol without ports.
func portlessPolicy(view fsm.View, policies iter.Seq[*fsm.Policy], e *fsm.Endpoint) Side {
	mode := view.Enforcement(e.Node)
	if mode == fsm.EnforceNever {
		return Side{Allowed: true, Reason: NeverEnforced}
	}
	enforced, audited := selecting(view, policies, e)
	n, known := view.Node(e.Node)
	auditMode := e.AuditMode || (known && n.AuditMode)
	switch {
	case enforced != nil:
		return Side{Allowed: auditMode, Audited: auditMode, Reason: ProtocolClosed, Isolated: enforced}
	case mode == fsm.EnforceAlways:
		return Side{Allowed: auditMode, Audited: auditMode, Reason: AlwaysEnforced}
	case audited != nil:
		return Side{Allowed: true, Audited: true, Reason: ProtocolClosed, Isolated: audited}
	}
	return Side{Allowed: true, Reason: NotIsolated}
}

// selecting returns the specs that select an endpoint: those that are enforced, and those in audit mode.
func selecting(view fsm.View, policies iter.Seq[*fsm.Policy], e *fsm.Endpoint) (enforced, audited []Isolation) {
	id, ok := view.Identity(e.Identity)
	if !ok {
		return nil, nil
	}
	for p := range policies {
		for i := range p.Specs {
			found := Isolation{Policy: p.Policy.Ref, Spec: i, Revision: p.Revision}
			switch spec := &p.Specs[i]; {
			case !spec.Selects(id.Labels):
			case spec.Audit:
				audited = append(audited, found)
			default:
				enforced = append(enforced, found)
			}
		}
	}
	return enforced, audited
}

// isOwnNode reports whether a party that is no endpoint is the node of e.
func isOwnNode(view fsm.View, e *fsm.Endpoint, other Party, addr netip.Addr) bool {
	n, known := view.Node(e.Node)
	return other.Identity == abi.IdentityHost || (known && hasAddress(n, addr))
}

// isOtherNode reports whether a party that is neither an endpoint nor the subject's node is, or may be, a node.
func isOtherNode(view fsm.View, other Party, addr netip.Addr) bool {
	if policy.EntityRemoteNode.MatchesIdentity(other.Identity) || other.Identity == abi.IdentityOtherCluster {
		return true
	}
	knowsLocal := view.Corrected(fsm.CorrectionExactPeers) && (addr.Is6() || !addr.IsLinkLocalUnicast())
	inRange := func(p netip.Prefix) bool { return p.Contains(addr) }
	for n := range view.AllNodes() {
		switch {
		case n.Left:
		case slices.Contains(n.Addresses, addr), slices.Contains(n.TunnelAddresses, addr):
			return true
		case knowsLocal && slices.Contains(n.LocalAddresses, addr):
			return true
		case n.Cluster() != "" && slices.ContainsFunc(n.EndpointCIDRs, inRange):
			return true
		}
	}
	return false
}

// assumePortless says what the log cannot know about an allowed protocol without ports that leaves the cluster.
func (r resolver) assumePortless(a *Answer) {
	from := a.From.Endpoint
	if !policy.IsPortless(a.Protocol) || !a.Allowed() {
		return
	}
	if from == nil || a.To.Endpoint != nil || isOwnNode(r.view, from, a.To, a.To.Addr) {
		return
	}
	a.assume(finding.NodeSetting{Kind: finding.Masqueraded, Node: from.Node})
}
