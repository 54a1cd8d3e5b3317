package hubble

import (
	"fmt"
	"strconv"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// countPacket counts the event of one packet. protocol is Hubble's name for its protocol.
func (m *Metrics) countPacket(e *flows.ExplainedEvent, f *flows.Flow, ends [2]end, protocol string) {
	add := func(kind string, to *metric, values ...string) {
		if o := m.settings[kind]; o != nil {
			to.add(o.values(ends, f.Direction).with(values...), 1, 1)
		}
	}
	family, port := "IPv4", f.Port
	if f.Dst.Is6() {
		family = "IPv6"
	}
	switch f.Protocol {
	case policy.ProtoTCP:
		if e.Opens && f.Verdict != flows.Dropped {
			add(kindTCP, m.tcpFlags, "SYN", family)
		}
	case policy.ProtoICMP, policy.ProtoICMPv6:
		port = 0
		add(kindICMP, m.icmp, family, icmpName(f.Protocol, e.SrcPort, e.DstPort))
	case policy.ProtoUDP, policy.ProtoSCTP:
	default:
		return
	}
	// An audited packet may be a reply, whose destination is the client's port.
	if m.ports != nil && f.Verdict == flows.Forwarded {
		add(kindPort, m.ports, protocol, strconv.Itoa(int(port)))
	}
}

// icmpTypes has Hubble's name for each type of a protocol, followed by those for its codes.
var icmpTypes = map[uint8]map[uint16][]string{
	policy.ProtoICMP: {
		0: {"EchoReply"},
		3: {"DestinationUnreachable", "Net", "Host", "Protocol", "Port", "FragmentationNeeded",
			"SourceRoutingFailed", "NetUnknown", "HostUnknown", "SourceIsolated",
			"NetAdminProhibited", "HostAdminProhibited", "NetTOS", "HostTOS", "CommAdminProhibited", "HostPrecedence", "PrecedenceCutoff"},
		4: {"SourceQuench"}, 5: {"Redirect", "Net", "Host", "TOS+Net", "TOS+Host"},
		8: {"EchoRequest"}, 9: {"RouterAdvertisement"}, 10: {"RouterSolicitation"},
		11: {"TimeExceeded", "TTLExceeded", "FragmentReassemblyTimeExceeded"},
		12: {"ParameterProblem", "PointerIndicatesError", "MissingOption", "BadLength"},
		13: {"TimestampRequest"}, 14: {"TimestampReply"}, 15: {"InfoRequest"},
		16: {"InfoReply"}, 17: {"AddressMaskRequest"}, 18: {"AddressMaskReply"},
	},
	policy.ProtoICMPv6: {
		1: {"DestinationUnreachable", "NoRouteToDst", "AdminProhibited", "BeyondScopeOfSrc",
			"AddressUnreachable", "PortUnreachable", "SrcAddressFailedPolicy", "RejectRouteToDst"},
		2: {"PacketTooBig"}, 3: {"TimeExceeded", "HopLimitExceeded", "FragmentReassemblyTimeExceeded"},
		4:   {"ParameterProblem", "ErroneousHeaderField", "UnrecognizedNextHeader", "UnrecognizedIPv6Option"},
		128: {"EchoRequest"}, 129: {"EchoReply"},
		133: {"RouterSolicitation"}, 134: {"RouterAdvertisement"},
		135: {"NeighborSolicitation"}, 136: {"NeighborAdvertisement"}, 137: {"Redirect"},
	},
}

// icmpName returns the value of the label "type", such as "DestinationUnreachable(Port)".
func icmpName(protocol uint8, kind, code uint16) string {
	switch names := icmpTypes[protocol][kind]; {
	case names == nil:
		return fmt.Sprintf("%d(%d)", kind, code)
	case int(code)+1 < len(names):
		return names[0] + "(" + names[code+1] + ")"
	case code == 0:
		return names[0]
	default:
		return fmt.Sprintf("%s(Code: %d)", names[0], code)
	}
}
