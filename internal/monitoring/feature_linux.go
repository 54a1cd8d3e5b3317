package monitoring

import (
	"net"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings of Prometheus' endpoint.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Settings: addSettings,
		Check:    checkSettings,
		Steps:    node.Steps{Fill: fill},
	}
}

func addSettings(l *setting.List, c *node.Config) {
	l.AtEndOf(setting.Flows)
	l.Add(&c.PrometheusServeAddr, "prometheus-serve-addr", "",
		"TCP address of the agent's /metrics and /healthz, without authentication, such as 127.0.0.1:9962 (empty: none)").Recorder()
	l.Value("prometheus.enabled", "false", "true: other machines can read /metrics, without authentication")
	l.Value("prometheus.port", "9962", "").Schema(setting.IsPort)
	l.Value("prometheus.metricsService", "false", "make the Service varve-metrics, for agents and proxies").Needs("prometheus.enabled=true")
	l.Group("prometheus.serviceMonitor", "").Needs("prometheus.serviceMonitor.enabled=true")
	l.Value("prometheus.serviceMonitor.enabled", "false", "make the Service varve-metrics, and a ServiceMonitor for the Prometheus Operator").
		Needs("prometheus.enabled=true")
	l.Value("prometheus.serviceMonitor.namespace", `""`, `"": that of varve`)
	l.Value("prometheus.serviceMonitor.labels", "{}", "").Schema(setting.IsTexts)
	l.Value("prometheus.serviceMonitor.annotations", "{}", "").Schema(setting.IsTexts)
	l.Value("prometheus.serviceMonitor.interval", "10s", "").Schema(`pattern: "^([0-9]+(ms|s|m|h))*$"`)
	l.Value("prometheus.serviceMonitor.scrapeTimeout", `""`, "").Schema(`pattern: "^([0-9]+(ms|s|m|h))*$"`)
	l.Value("prometheus.serviceMonitor.relabelings", "[]", "").Schema(setting.IsObjects)
	l.Value("prometheus.serviceMonitor.metricRelabelings", "[]", "").Schema(setting.IsObjects)
}

func fill(c *node.Config, _ *pflag.FlagSet) error {
	c.Listens("prometheus-serve-addr", c.PrometheusServeAddr)
	return nil
}

func checkSettings(c *node.Config, p *setting.Problems) {
	_, _, err := net.SplitHostPort(c.PrometheusServeAddr)
	p.Refuse(c.PrometheusServeAddr != "" && err != nil,
		"prometheus-serve-addr: %q; give an address and a port such as 127.0.0.1:9962", c.PrometheusServeAddr)
}
