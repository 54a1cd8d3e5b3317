package metrics

import "github.com/prometheus/client_golang/prometheus"

// Registry lets a part of the agent add metrics that depend on its settings.
func (m *Metrics) Registry() prometheus.Registerer { return m.registry }
