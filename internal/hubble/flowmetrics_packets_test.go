package hubble

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

func TestPackets(t *testing.T) {
	t.Parallel()
	c := start(t, "tcp icmp port-distribution:labelsContext=traffic_direction")
	v4, v6 := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")
	see := func(e datapath.Event, r *flows.ExplainRequest) {
		e.Direction = abi.Egress
		event := &flows.ExplainedEvent{Event: e, View: c.cfg.View(), Request: r}
		f, _ := event.Flow()
		c.count(event, f)
	}
	for _, e := range []datapath.Event{
		{Type: abi.EventNewFlow, Protocol: policy.ProtoTCP, Dst: v4, DstPort: 80, Opens: true},
		{Type: abi.EventNewFlow, Protocol: policy.ProtoTCP, Dst: v4, DstPort: 80}, // from the middle of a connection
		{Type: abi.EventAudited, Protocol: policy.ProtoTCP, Dst: v6, DstPort: 81, Opens: true},
		{Type: abi.EventDrop, Protocol: policy.ProtoTCP, Dst: v4, DstPort: 82, Opens: true},
		{Type: abi.EventNewFlow, Protocol: policy.ProtoUDP, Dst: v4, DstPort: 53},
		{Type: abi.EventNewFlow, Protocol: 47, Dst: v4},
		{Type: abi.EventNewFlow, Protocol: policy.ProtoICMPv6, Dst: v6, SrcPort: 128, Opens: true},
		{Type: abi.EventDrop, Protocol: policy.ProtoICMP, Dst: v4, SrcPort: 3, DstPort: 3},
		{Type: abi.EventDrop, Protocol: policy.ProtoICMP, Dst: v4, SrcPort: 3, DstPort: 16},
		{Type: abi.EventDrop, Protocol: policy.ProtoICMP, Dst: v4, SrcPort: 42, DstPort: 1},
	} {
		see(e, nil)
	}
	see(datapath.Event{Type: abi.EventNewFlow, Protocol: policy.ProtoTCP, Dst: v4, DstPort: 80}, &flows.ExplainRequest{})
	if diff := cmp.Diff([]string{
		"hubble_icmp_total family=IPv4 type=42(1): 1",
		"hubble_icmp_total family=IPv4 type=DestinationUnreachable(Code: 16): 1",
		"hubble_icmp_total family=IPv4 type=DestinationUnreachable(Port): 1",
		"hubble_icmp_total family=IPv6 type=EchoRequest: 1",
		"hubble_port_distribution_total port=0 protocol=ICMPv6 traffic_direction=egress: 1",
		"hubble_port_distribution_total port=53 protocol=UDP traffic_direction=egress: 1",
		"hubble_port_distribution_total port=80 protocol=TCP traffic_direction=egress: 2",
		"hubble_tcp_flags_total family=IPv4 flag=SYN: 1",
		"hubble_tcp_flags_total family=IPv6 flag=SYN: 1",
	}, c.lines(t)); diff != "" {
		t.Error(diff)
	}
}
