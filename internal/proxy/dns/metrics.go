package dns

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/proxy/dns/wire"
)

// Metrics has the proxy's Prometheus metrics; docs/reference/metrics.md lists them. Names begin with varve_. If Cilium has
// a metric with the same name after its prefix, it has the same meaning.
type Metrics struct {
	requests  *prometheus.CounterVec   // rule
	upstream  *prometheus.HistogramVec // error, protocol
	total     prometheus.Histogram
	late      prometheus.Counter
	refused   prometheus.Counter
	unfit     prometheus.Counter
	collected prometheus.Counter
	names     prometheus.Gauge
	addresses prometheus.Gauge
	logLost   prometheus.Counter
}

const namespace = "varve"

// NewMetrics makes the metrics and registers them.
func NewMetrics(r prometheus.Registerer) *Metrics {
	seconds := prometheus.ExponentialBuckets(0.00005, 2, 18) // 50 us to 6.5 s
	m := &Metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: namespace, Name: "policy_l7_total",
			Help: "DNS queries of containers, by the decision of policy: received, forwarded, denied, parse_errors.",
		}, []string{"rule"}),
		upstream: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: namespace, Name: "proxy_upstream_reply_seconds", Buckets: seconds,
			Help: "Seconds until a DNS server answered, or until the proxy gave up.",
		}, []string{"error", "protocol"}),
		total: prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: namespace, Name: "proxy_datapath_update_seconds", Buckets: seconds,
			Help: "Seconds from a DNS server's response until it was sent to the container.",
		}),
		late: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: namespace, Name: "proxy_datapath_update_timeout_total",
			Help: "DNS responses whose addresses could not be opened within tofqdns-proxy-response-max-delay, so that the container got SERVFAIL.",
		}),
		refused: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: namespace, Name: "fqdn_over_share_total",
			Help: "DNS responses that a container did not get because it had used up its quota of names and addresses.",
		}),
		unfit: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: namespace, Name: "fqdn_classes_unfit_total",
			Help: "Sets of names that did not fit into an address's row, which holds 8.",
		}),
		collected: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: namespace, Name: "fqdn_gc_deletions_total",
			Help: "Addresses that were removed because they had expired and were not in use.",
		}),
		names:     prometheus.NewGauge(prometheus.GaugeOpts{Namespace: namespace, Name: "fqdn_active_names", Help: "Names with open addresses."}),
		addresses: prometheus.NewGauge(prometheus.GaugeOpts{Namespace: namespace, Name: "fqdn_active_ips", Help: "Open addresses of names."}),
		logLost: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: namespace, Name: "fqdn_log_lost_total", Help: "Queries that are missing in the query log.",
		}),
	}
	r.MustRegister(m.requests, m.upstream, m.total, m.late, m.refused, m.unfit, m.collected, m.names, m.addresses, m.logLost)
	for _, rule := range []string{"received", "forwarded", "denied", "parse_errors"} {
		m.requests.WithLabelValues(rule)
	}
	return m
}

// observer counts questions. It looks up the counters only once.
type observer struct {
	received, forwarded, denied, malformed prometheus.Counter
	upstream                               map[uint8]prometheus.Observer
	m                                      *Metrics
}

func (m *Metrics) observer() *observer {
	return &observer{
		received: m.requests.WithLabelValues("received"), forwarded: m.requests.WithLabelValues("forwarded"),
		denied: m.requests.WithLabelValues("denied"), malformed: m.requests.WithLabelValues("parse_errors"),
		upstream: map[uint8]prometheus.Observer{relay.UDP: m.upstream.WithLabelValues("", "udp"), relay.TCP: m.upstream.WithLabelValues("", "tcp")},
		m:        m,
	}
}

func (o *observer) observe(e *relay.Exchange) {
	o.received.Inc()
	switch {
	case e.Verdict == relay.Rejected:
		o.denied.Inc()
		return
	case e.Verdict == relay.Malformed:
		o.malformed.Inc()
		return
	}
	o.forwarded.Inc()
	switch {
	case e.Upstream > 0:
		o.upstream[e.Protocol].Observe(e.Upstream.Seconds())
		o.m.total.Observe((e.Total - e.Upstream).Seconds())
	case e.RCode == wire.ServFail:
		protocol := "udp"
		if e.Protocol == relay.TCP {
			protocol = "tcp"
		}
		o.m.upstream.WithLabelValues(errorLabel(e.Problem), protocol).Observe(e.Total.Seconds())
	}
	if e.Problem == relay.NotApplied {
		o.m.late.Inc()
	}
}

// errorLabel returns a short name for a problem.
func errorLabel(p relay.Problem) string {
	switch p {
	case relay.ServerSilent:
		return "timeout"
	case relay.ServerGone:
		return "refused"
	case relay.ServerAbsent:
		return "unreachable"
	case relay.BadReply:
		return "malformed"
	case relay.TooMany:
		return "overload"
	}
	return "other"
}
