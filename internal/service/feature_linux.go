package service

import (
	"context"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/log/eventpb"
)

// Agent registers the settings of load balancing, its parts, and the metrics of LB-IPAM.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    a.checkSettings,
		Metrics:  declareSeries,
		Scrape:   scrape,
		Steps:    node.Steps{Fill: a.fill, Host: a.hostParts, Member: backendChecks},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	kubeProxyReplacement bool
	services             dataplane.ServiceSpec
	algorithm            string
	maglevTableSize      int
	// healthAddress is where the node answers load balancers as kube-proxy does: "[HOST]:PORT" or "off". Empty: kube-proxy's
	// port if there is an orchestrator, else off.
	healthAddress string
}

func (a *agent) hostParts(n *node.Agent) []component.Component {
	balancer := NewBalancer(BalancerConfig{
		Node:   n.Node,
		Spec:   n.Services,
		LBMode: n.LBMode,
		Kernel: n.Kernel,
		View:   n.Log.View,
		State:  n.Facts.State,
		Tables: n.Loop.Current,
		Logger: n.Logger,
	})
	ports := &HealthPorts{Node: n.Node, Log: n.State, Logger: n.Logger, Healthy: func() bool { return n.Loop.Current() != nil }}
	n.Provide(balancer, ports)
	return []component.Component{
		balancer,
		NewHostPorts(HostPortsConfig{
			Services:   n.Services != nil,
			View:       n.Facts.State,
			Containers: n.Containers,
			Withheld:   n.Use[*endpoint.Manager]().LacksHostPorts,
			Logger:     n.Logger,
		}),
		PoolStatus(n.Log.View),
		a.proxyHealth(n, func() bool { return balancer.Err() == nil && !n.Loop.Stalled() }),
		component.Task(ports.Run),
	}
}

// proxyHealth returns the server that has kube-proxy's health port, if this node replaces kube-proxy.
func (a *agent) proxyHealth(n *node.Agent, healthy func() bool) component.Component {
	s := &ProxyHealthServer{Address: a.healthAddress, Logger: n.Logger, Healthy: healthy}
	if s.Address == "" && n.Orchestrator != nil {
		s.Address = DefaultAddress
	}
	if o := n.Orchestrator; o != nil {
		s.Leaving = func(ctx context.Context) (bool, error) { return o.Leaving(ctx, n.Node) }
	}
	return component.If(n.Services != nil && s.Address != "" && s.Address != node.ClusterAddressOff, component.Task(s.Run))
}

// backendChecks returns the health checks of backends on this node. The leader also checks those of silent nodes.
func backendChecks(n *node.Agent) []component.Component {
	checker := &HealthChecker{Node: n.Node, Log: n.Log, Logger: n.Logger, Append: func(ctx context.Context, event *eventpb.Event) error {
		_, err := n.Facts.Append(ctx, "health-check", event)
		return err
	}}
	checker.Unrecorded = n.Use[*Fallback]().SetUnrecordedChecks
	if n.Votes {
		checker.Missing = func() (nodes, clusters []string) { return n.Members.Coordinator.Missing(), n.Members.Mesh.Missing() }
	}
	return []component.Component{component.Task(checker.Run)}
}
