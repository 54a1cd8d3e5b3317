//go:build linux

package proxy

import (
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/x/mark"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

func TestOnlyMarkedPingsOfNodesAreProbes(t *testing.T) {
	t.Parallel()
	view := fsm.New("default").View()
	for name, c := range map[string]struct {
		change func(*datapath.Event)
		isFlow bool
	}{
		"a probe":                    {func(*datapath.Event) {}, false},
		"a probe that a policy cuts": {func(e *datapath.Event) { e.Type, e.Reason = abi.EventDrop, abi.PolicyDefaultDeny }, false},
		"a user's ping":              {func(e *datapath.Event) { e.DSCP = 0 }, true},
		"from outside":               {func(e *datapath.Event) { e.SrcPeer = uint64(abi.IdentityWorldIPv4) }, true},
		"from a container":           {func(e *datapath.Event) { e.SrcPeer = uint64(abi.IdentityFirstDynamic) }, true},
		"from another cluster's pod": {func(e *datapath.Event) { e.SrcPeer = uint64(abi.IdentityOtherCluster) }, true},
		"with a forged address": {func(e *datapath.Event) {
			e.Type, e.Reason, e.Direction = abi.EventDrop, abi.SpoofedAddress, abi.Egress
		}, true},
		"another ICMP type":         {func(e *datapath.Event) { e.SrcPort = 13 }, true},
		"to a port without a check": {func(e *datapath.Event) { e.Protocol, e.DstPort = policy.ProtoTCP, 80 }, true},
	} {
		e := datapath.Event{
			Type:      abi.EventNewFlow,
			Direction: abi.Ingress,
			Endpoint:  1,
			Protocol:  policy.ProtoICMP,
			DSCP:      mark.DSCP,
			Src:       netip.MustParseAddr("10.0.1.1"),
			Dst:       netip.MustParseAddr("10.0.0.2"),
			SrcPort:   8,
			SrcPeer:   uint64(abi.IdentityRemoteNode),
		}
		c.change(&e)
		x, counted := NewMonitor(MonitorConfig{InForce: func() (fsm.View, *projections.Tables) { return view, nil }}), false
		x.CountWith(func(*flows.ExplainedEvent, flows.Flow) { counted = true })
		if x.Publish(e); counted != c.isFlow {
			t.Errorf("%s: counted: %t", name, counted)
		}
	}
}
