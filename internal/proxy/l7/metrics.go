package l7

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics has the proxy's Prometheus metrics; docs/reference/metrics.md lists them. Clients cannot create new values of
// labels.
type Metrics struct {
	requests *prometheus.CounterVec   // verdict, method, status
	latency  *prometheus.HistogramVec // protocol
	// last saves looking up the labels if a request is like the one before it.
	last atomic.Pointer[series]
}

type labels struct{ verdict, method, status, protocol string }

// series are the metrics for some labels.
type series struct {
	labels
	requests prometheus.Counter
	latency  prometheus.Observer // nil: the request was refused
}

// NewMetrics makes the metrics and registers them.
func NewMetrics(r prometheus.Registerer) *Metrics {
	m := &Metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: "varve", Name: "http_requests_total",
			Help: "Requests by verdict, method (or TLS, or other) and class of the response's status (such as 2xx; none: no response).",
		}, []string{"verdict", "method", "status"}),
		latency: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: "varve", Name: "http_request_duration_seconds", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 18), // 100 us to 13 s
			Help: "Seconds from an allowed request until its response began; for http/2, until it ended; for tls, until the server was connected.",
		}, []string{"protocol"}),
	}
	r.MustRegister(m.requests, m.latency)
	return m
}

var countedMethods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT"}

var statusClasses = [...]string{"none", "1xx", "2xx", "3xx", "4xx", "5xx"}

// Observe counts a request.
func (m *Metrics) Observe(e *Entry) {
	method, status := e.Method, "other"
	switch {
	case e.Protocol == protocolTLS:
		method = "TLS"
	case !slices.Contains(countedMethods, method):
		method = "other"
	}
	if class := e.Status / 100; class < len(statusClasses) {
		status = statusClasses[class]
	}
	s, of := m.last.Load(), labels{e.Verdict, method, status, e.Protocol}
	if s == nil || s.labels != of {
		s = &series{labels: of, requests: m.requests.WithLabelValues(e.Verdict, method, status)}
		if e.Verdict == VerdictAllowed || e.Verdict == VerdictAudited {
			s.latency = m.latency.WithLabelValues(e.Protocol)
		}
		m.last.Store(s)
	}
	s.requests.Inc()
	if s.latency != nil {
		s.latency.Observe(time.Duration(e.LatencyNS).Seconds())
	}
}
