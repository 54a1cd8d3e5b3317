package hubble

import (
	"context"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/proxy"
)

// Agent registers Hubble's flow metrics.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    a.checkSettings,
		Metrics:  func(m *metrics.Metrics) { a.registry = m.Registry() },
		Steps:    node.Steps{Observe: a.countFlows},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	enabled  []string // metrics with their options, in Hubble's syntax
	registry prometheus.Registerer
}

const (
	// A test of internal/hubble compares this pattern with what the agent takes.
	isHubbleMetrics = `items: {type: string, pattern: "^((drop|flow|http|httpV2|tcp|icmp|port-distribution|policy)(:((` + hubbleOption +
		`)(;|$))+)?|dns(:((query|ignoreAAAA|` + hubbleOption +
		`)(;|$))+)?|flows-to-world(:((any-drop|port|syn-only|` + hubbleOption + `)(;|$))+)?)$"}`
	hubbleOption = "(source|destination)(Egress|Ingress)?Context=" + hubbleContext + "([|]" + hubbleContext + ")*" +
		"|labelsContext=" + hubbleLabel + "(," + hubbleLabel + ")*"
	hubbleContext = "(app|dns|identity|ip|namespace|pod|pod-name|pod-short|reserved-identity|workload|workload-name)"
	hubbleLabel   = "((source|destination)_(app|ip|namespace|pod|workload)|traffic_direction)"
)

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.Under(setting.Flows)
	l.Array(&a.enabled, "hubble-metrics", "Hubble flow metrics, separated by spaces or repeated: drop, flow, dns, http, httpV2, "+
		"tcp, icmp, port-distribution, policy or flows-to-world, with options as in drop:labelsContext=source_namespace (default none)").
		Helm("hubble.metrics.enabled").
		Comment(`Hubble flow metrics at prometheus.port, such as "drop:labelsContext=source_namespace"; see docs/reference/metrics.md`).
		Schema(isHubbleMetrics).
		Needs("prometheus.enabled=true")
}

func (a *agent) checkSettings(c *node.Config, p *setting.Problems) {
	if on, err := ParseMetrics(a.enabled); err != nil {
		p.Add(fmt.Errorf("hubble-metrics: %w", err))
	} else {
		p.Refuse(len(on) > 0 && c.PrometheusServeAddr == "",
			"hubble-metrics: nothing would serve them; also give prometheus-serve-addr, such as 127.0.0.1:9962")
	}
}

func (a *agent) countFlows(_ context.Context, n *node.Agent) error {
	n.Components.Add(component.If(len(a.enabled) > 0, NewMetrics(MetricsConfig{
		Metrics:  a.enabled,
		Registry: a.registry,
		Flows:    n.Use[*proxy.MonitorEvents]().CountWith,
		View:     n.Log.View,
	})))
	return nil
}
