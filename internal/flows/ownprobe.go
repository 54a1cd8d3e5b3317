package flows

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/mark"
	"github.com/varve-net/varve/policy"
)

// This file decides which packets are varve's own probes, and so no traffic of the user
// (docs/adr/0092-a-replay-says-what-it-lacks.md). A probe
//
//   - comes from a node, which the eBPF programs have checked, so that no container can send one;
//   - is a ping, or a connection to the port at which a Service checks a backend;
//   - has the mark of package mark, which a user's ping or connection from a node has not.
//
// The other probes cause no events: nodes may always ping each other and reach the cluster's port, and the probes of
// proxies and Services never reach a container.

// IsOwnProbe describes a flow by its first packet.
type IsOwnProbe struct {
	// SrcIdentity is the identity that the eBPF programs have found for the sender.
	SrcIdentity uint32
	Src, Dst    netip.Addr
	Protocol    uint8
	// Port is that of the destination, or the type for ICMP and ICMPv6.
	Port uint16
	// WasChecked says that a Service had a health check for this destination a moment ago.
	WasChecked bool
}

// The ICMP types of a ping.
const (
	echoRequest   = 8
	echoRequestV6 = 128
)

// IsPacket reports whether a first packet with a DSCP is a probe.
func IsPacket(view fsm.View, f IsOwnProbe, dscp uint8) bool {
	if dscp != mark.DSCP {
		return false
	}
	return f.fromNode(view) && (f.isPing() || f.isCheck(view))
}

// IsEntry reports whether an entry of conntrack belongs to a probe. srcPort is the identifier for a ping. open says
// that the server has answered and the client has not closed, which for a health check lasts only a moment.
func IsEntry(view fsm.View, f IsOwnProbe, srcPort uint16, open bool) bool {
	if !f.fromNode(view) {
		return false
	}
	isOwnPing := f.isPing() && srcPort == mark.EchoID
	return isOwnPing || (!open && f.isCheck(view))
}

func (f IsOwnProbe) fromNode(view fsm.View) bool {
	switch f.SrcIdentity {
	case abi.IdentityHost, abi.IdentityRemoteNode, abi.IdentityKubeAPIServer:
		return true
	case abi.IdentityOtherCluster: // its containers may have this identity too, but never a gateway's address
		for n := range view.AllNodes() {
			if slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Addr().Next() == f.Src }) {
				return true
			}
		}
	}
	return false
}

func (f IsOwnProbe) isPing() bool {
	overIPv4 := f.Protocol == policy.ProtoICMP && f.Port == echoRequest
	overIPv6 := f.Protocol == policy.ProtoICMPv6 && f.Port == echoRequestV6
	return overIPv4 || overIPv6
}

func (f IsOwnProbe) isCheck(view fsm.View) bool {
	if f.Protocol != policy.ProtoTCP || f.Port == 0 {
		return false
	}
	for l, b := range view.BackendsAt(f.Dst) {
		if x, ok := view.Service(l.ServiceRef()); ok && x.CheckPort(l, b) == f.Port {
			return true
		}
	}
	return f.WasChecked
}
