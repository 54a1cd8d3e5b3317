package status

import (
	"context"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/probe"
	"github.com/varve-net/varve/internal/proxy"
)

// Agent registers the probes of the proxies and of other nodes, with their metrics.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Metrics: a.declareSeries,
		Scrape:  scrape,
		Steps:   node.Steps{Host: proxyProbes, Observe: a.probeNodes},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	latency *prometheus.HistogramVec
}

// proxyProbes returns the probes of the proxies for DNS and HTTP, if the node has them.
func proxyProbes(n *node.Agent) []component.Component {
	proxy := n.Use[*proxy.Client]()
	if proxy == nil {
		return nil
	}
	p := &probe.Proxies{
		Kernel:  n.Kernel,
		Tables:  n.Loop.Current,
		Ranges:  []netip.Prefix{n.IPv4Range, n.IPv6Range},
		Process: proxy.Err,
		Logger:  n.Logger,
	}
	n.Local = append(n.Local, "proxies")
	return []component.Component{component.Task(p.Run, component.Check{Name: "proxies", Run: p.Check})}
}

func (a *agent) probeNodes(_ context.Context, n *node.Agent) error {
	prober := NewProber(ProberConfig{
		Node: n.Node, EnableIPv4: n.EnableIPv4, EnableIPv6: n.EnableIPv6, IPv4Range: n.IPv4Range, IPv6Range: n.IPv6Range,
		TunnelPort: n.TunnelPort, Native: n.Native, Encrypted: n.Encryption != nil, IPVLAN: n.IPVLANMaster != "",
		ClusterPort: n.ClusterPort, Tables: n.Loop.Current,
		View: n.Log.View, MTU: n.Use[*endpoint.MTU]().Get, Blocked: n.Kernel.Blocked(), Logger: n.Logger,
		Observe: func(kind string, latency time.Duration) { a.latencyOf(kind).Observe(latency.Seconds()) },
	})
	n.Components.Add(prober)
	n.Provide(prober)
	n.API.Reach, n.API.Probe = prober.Report, prober.ProbeNow
	n.AboutOthers = append(n.AboutOthers, CheckName)
	return nil
}

var (
	descReach = metrics.Gauge("node_health_connectivity_status",
		"Other nodes, and an endpoint of each, by whether the last probe was answered: reachable, unreachable, or unknown"+
			" before the first. The type tcp counts the nodes by their TCP probe, and is unknown where TCP cannot be probed.", "type", "status")
)

func (a *agent) declareSeries(m *metrics.Metrics) {
	m.Declare(descReach)
	a.latency = m.Histograms("node_health_connectivity_latency_seconds",
		"Time until another node (type node), or one of its endpoints (endpoint), answered a probe. The type tcp is a node's answer to TCP. "+
			"Probes use the same path as containers' packets.", 0.0001, 14, "type", "address_type", "protocol")
	a.latencyOf(reachNode)
	a.latencyOf(reachEndpoint)
	a.latencyOf(reachTCP)
}

func (a *agent) latencyOf(kind string) prometheus.Observer {
	if kind == reachTCP {
		return a.latency.WithLabelValues(kind, "primary", "tcp")
	}
	return a.latency.WithLabelValues(kind, "primary", "icmp")
}

func scrape(n *node.Agent, s metrics.Scrape) {
	prober, ok := n.Find[*Prober]()
	if !ok {
		return
	}
	for kind, counts := range prober.Counts() {
		for i, status := range []string{"reachable", "unreachable", "unknown"} {
			s.Set(descReach, float64(counts[i]), kind, status)
		}
	}
}
