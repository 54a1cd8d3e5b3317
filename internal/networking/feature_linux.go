package networking

import (
	"context"
	"fmt"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/projections"
)

// Agent registers the settings of routing, masquerading and the datapath, their parts, and the metrics of NAT.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    checkSettings,
		Metrics:  func(m *metrics.Metrics) { m.Declare(descNATPorts) },
		Scrape:   scrape,
		Steps:    node.Steps{Fill: a.fill, Kernel: open, Host: hostParts, Observe: useFlows},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	routing, mode          string
	masq, openHostFirewall bool
}

func hostParts(n *node.Agent) []component.Component {
	collector := &NATCollector{Kernel: n.Kernel}
	n.Provide(collector)
	n.AboutOthers = append(n.AboutOthers, CheckName) // any client can cause pressure
	n.Local = append(n.Local, "border", "host")
	return []component.Component{
		NewSockops(SockopsConfig{
			Node:       n.Node,
			Enabled:    n.SockOps,
			IPVLAN:     n.IPVLANMaster != "",
			CgroupRoot: n.CgroupRoot,
			Kernel:     n.Kernel,
			Logger:     n.Logger,
		}),
		idleFeatures(n),
		component.If(n.MasqFile != "", NewMasquerade(n.MasqFile, n.Kernel.Untranslated, n.Logger)),
		component.If(n.IPVLANMaster != "", component.Status("datapath", func(context.Context) (string, error) {
			return ipvlanStatus(&n.Config, n.Loop.Current(), n.Containers())
		})),
		collector,
	}
}

// idleFeatures returns the part that reports features which are on, but do not act.
func idleFeatures(n *node.Agent) component.Component {
	return NewIdleTimeouts(IdleTimeoutsConfig{
		IPv4: n.EnableIPv4, IPv6: n.EnableIPv6, IPv4BigTCP: n.IPv4BigTCP, IPv6BigTCP: n.IPv6BigTCP, BBR: n.BBR,
		Masquerade: n.Masquerades(), BPFMasquerade: n.Services != nil && n.Services.Masquerade,
		MasqAgent: n.MasqFile != "", Native: n.Native, Encrypted: n.Encryption != nil,
		Containers: n.Containers, HasCongestionControl: n.Kernel.HasCongestionControl,
	})
}

// ipvlanStatus reports restrictions of IPVLAN that concern this node's containers.
func ipvlanStatus(c *node.Config, tables *projections.Tables, local []*fsm.Endpoint) (string, error) {
	asks := map[uint32]bool{}
	for row := range tables.Endpoints.All() {
		if v := row.Value; (v.Egress.Flags|v.Ingress.Flags)&(abi.PolicyAsks|abi.PolicyRequests) != 0 {
			asks[row.Key.ID] = true
		}
	}
	var closed []string
	for _, e := range local {
		if asks[e.ID] {
			closed = append(closed, e.Ref.String())
		}
	}
	if len(closed) > 0 {
		return "", fmt.Errorf("%s: connections under such rules stay closed for %s", c.NoProxies(), strings.Join(closed, ", "))
	}
	return "containers are IPVLAN slaves of " + c.IPVLANMaster +
		"; a container with CAP_NET_ADMIN can remove its policy, for up to ten seconds each time", nil
}

var (
	descNATPorts = metrics.Gauge("nat_port_pressure",
		"Part of the source ports that is taken, for the destination with the fewest free ones; 1 is all. forwarded: for "+
			"clients of a backend on another node. masqueraded: for containers.", "type")
)

func scrape(n *node.Agent, s metrics.Scrape) {
	collector, ok := n.Find[*NATCollector]()
	if !ok {
		return
	}
	use := collector.Use()
	s.Set(metrics.MapPressure, use.Unassured.Pressure(), "nat")
	s.Set(metrics.MapPressure, use.Assured.Pressure(), "nat_assured")
	s.Set(descNATPorts, use.Forwarded.Pressure(), "forwarded")
	s.Set(descNATPorts, use.Masqueraded.Pressure(), "masqueraded")
}
