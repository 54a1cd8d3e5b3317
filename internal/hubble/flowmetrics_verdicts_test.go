package hubble

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// seeVerdicts counts events of all kinds. Each has its own port.
func (c counted) seeVerdicts() {
	const pod = abi.IdentityFirstDynamic
	see := func(from, to uint32, e datapath.Event, r *flows.ExplainRequest) {
		e.Dst = netip.MustParseAddr("192.0.2.1")
		if e.Protocol == 0 {
			e.Protocol = policy.ProtoTCP
		}
		event := &flows.ExplainedEvent{Event: e, View: c.cfg.View(), Request: r}
		event.Source.Identity = from
		event.Dest.Identity = to
		f, _ := event.Flow()
		c.count(event, f)
	}
	for _, e := range []datapath.Event{
		{Type: abi.EventNewFlow, DstPort: 1, Opens: true},
		{Type: abi.EventNewFlow, DstPort: 2, Row: 7, Protocol: policy.ProtoUDP},
		{Type: abi.EventNewFlow, SrcPort: 8, Opens: true, Protocol: policy.ProtoICMP},
		{Type: abi.EventNewFlow, Protocol: 47},
		{Type: abi.EventDrop, DstPort: 3, Reason: abi.PolicyDefaultDeny, Opens: true},
		{Type: abi.EventDrop, DstPort: 4, Reason: abi.PolicyDenied, Row: 7},
		{Type: abi.EventDrop, DstPort: 5, Reason: abi.Malformed, Row: 7},
		{Type: abi.EventAudited, DstPort: 6, Reason: abi.PolicyDefaultDeny},
		{Type: abi.EventAudited, DstPort: 7, Reason: abi.PolicyDefaultDeny, Direction: abi.Ingress}, // a reply
	} {
		see(pod, abi.IdentityWorldIPv4, e, nil)
	}
	see(pod, abi.IdentityWorld, datapath.Event{Type: abi.EventNewFlow, DstPort: 8},
		&flows.ExplainRequest{Request: flows.Request{Protocol: "http/2", Method: "GET"}})
	see(pod, pod, datapath.Event{Type: abi.EventDrop, DstPort: 9}, &flows.ExplainRequest{Request: flows.Request{Protocol: "dns"}})
	see(abi.IdentityHost, pod, datapath.Event{Type: abi.EventNewFlow, DstPort: 10, Row: 7, Direction: abi.Ingress}, nil)
}

func TestVerdicts(t *testing.T) {
	t.Parallel()
	for setting, want := range map[string][]string{
		"policy": {
			"action=audit direction=egress match=none: 1",
			"action=audit direction=ingress match=none: 1",
			"action=dropped direction=egress match=l7/dns: 1",
			"action=dropped direction=egress match=none: 1",
			"action=dropped direction=egress match=unknown: 1",
			"action=forwarded direction=egress match=l7/http: 1",
			"action=forwarded direction=egress match=unknown: 1",
		},
		"flows-to-world:port": {
			"protocol=ICMPv4 verdict=FORWARDED: 1",
			"port=1 protocol=TCP verdict=FORWARDED: 1",
			"port=2 protocol=UDP verdict=FORWARDED: 1",
			"port=3 protocol=TCP verdict=DROPPED: 1",
			"port=6 protocol=TCP verdict=AUDIT: 1",
			"port=8 protocol=HTTP verdict=FORWARDED: 1",
		},
		"flows-to-world:any-drop": {
			"protocol=HTTP verdict=FORWARDED: 1",
			"protocol=ICMPv4 verdict=FORWARDED: 1",
			"protocol=TCP verdict=AUDIT: 1",
			"protocol=TCP verdict=DROPPED: 3",
			"protocol=TCP verdict=FORWARDED: 1",
			"protocol=UDP verdict=FORWARDED: 1",
		},
		"flows-to-world:syn-only;port;destinationContext=ip": {
			"destination=192.0.2.1 port=1 protocol=TCP verdict=FORWARDED: 1",
			"destination=192.0.2.1 port=3 protocol=TCP verdict=DROPPED: 1",
		},
	} {
		c := start(t, setting)
		c.seeVerdicts()
		got := c.lines(t)
		for i := range got {
			_, got[i], _ = strings.Cut(got[i], " ")
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", setting, diff)
		}
	}
}
