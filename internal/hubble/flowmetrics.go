package hubble

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
)

// The code in flowmetrics*.go counts flows by namespace and workload, in metrics that have the names and labels of Hubble's.
// docs/reference/metrics.md describes them.

// sweepEvery is how often series are deleted.
const sweepEvery = time.Minute

// MetricsConfig says which metrics there are, and where their flows come from.
type MetricsConfig struct {
	// Metrics are the settings for [ParseMetrics].
	Metrics  []string
	Registry prometheus.Registerer
	// Flows makes its source call a function for each flow.
	Flows func(func(*flows.ExplainedEvent, flows.Flow))
	View  func() fsm.View
}

// Metrics is the part.
type Metrics struct {
	cfg      MetricsConfig
	settings MetricsSettings
	overflow *prometheus.CounterVec
	all      []*metric

	drops, flows, queries, responses, requests, durations, tcpFlags, icmp, ports *metric
	httpResponses, verdicts, toWorld                                             *metric
}

var _ component.Starter = (*Metrics)(nil)

// NewMetrics returns the part. It counts nothing before [Metrics.Start].
func NewMetrics(c MetricsConfig) *Metrics { return &Metrics{cfg: c} }

// Start registers the metrics, and begins to count.
func (m *Metrics) Start(context.Context) (err error) {
	m.settings, err = ParseMetrics(m.cfg.Metrics)
	if err != nil {
		return err
	}
	m.overflow = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "varve_flow_metrics_overflow_total",
		Help: "Events that a metric of flows has counted in its overflow series, because it has too many series.",
	}, []string{"metric"})
	if o := m.settings[kindDrop]; o != nil {
		m.drops = m.counter("hubble_drop_total", "Dropped packets, denied requests and refused names.", o, "reason", "protocol")
	}
	if o := m.settings[kindFlow]; o != nil {
		m.flows = m.counter("hubble_flows_processed_total",
			"Opened flows, dropped packets, requests and DNS queries.", o, "protocol", "type", "subtype", "verdict")
	}
	if o := m.settings[kindDNS]; o != nil {
		m.queries = m.counter("hubble_dns_queries_total",
			"Queries under DNS rules. rcode is Policy denied, or empty.", o, "rcode", "qtypes", "ips_returned")
		m.responses = m.counter("hubble_dns_responses_total",
			"Responses to allowed DNS queries. Their source is the server.", o, "rcode", "qtypes", "ips_returned")
	}
	if o := m.settings[kindHTTPV1]; o != nil {
		m.requests = m.counter("hubble_http_requests_total", "Requests under HTTP rules, also denied ones.", o, "method", "protocol", "reporter")
		m.httpResponses = m.counter("hubble_http_responses_total",
			"Responses to them. Their source is the server.", o, "method", "protocol", "status", "reporter")
		m.durations = m.histogram("hubble_http_request_duration_seconds",
			"Time until the response to an allowed request. Its source is the server.", o, "method", "reporter")
	}
	if o := m.settings[kindHTTP]; o != nil {
		m.requests = m.counter("hubble_http_requests_total",
			"Requests under HTTP rules, also denied ones.", o, "method", "protocol", "status", "reporter")
		m.durations = m.histogram("hubble_http_request_duration_seconds",
			"Time until the response to an allowed request.", o, "method", "reporter")
	}
	if o := m.settings[kindTCP]; o != nil {
		m.tcpFlags = m.counter("hubble_tcp_flags_total", "SYNs that have opened a connection. flag is always SYN.", o, "flag", "family")
	}
	if o := m.settings[kindICMP]; o != nil {
		m.icmp = m.counter("hubble_icmp_total",
			"First echo requests of pings, and ICMP messages that were dropped or audited.", o, "family", "type")
	}
	if o := m.settings[kindPort]; o != nil {
		m.ports = m.counter("hubble_port_distribution_total",
			"Allowed flows by their destination port, without audited ones. The port of ICMP is 0.", o, "protocol", "port")
	}
	if o := m.settings[kindPolicy]; o != nil {
		m.verdicts = m.counter("hubble_policy_verdicts_total",
			"Flows, dropped packets, requests and DNS queries about which policy has decided.", o, "direction", "match", "action")
	}
	if o := m.settings[kindWorld]; o != nil {
		labels := []string{"protocol", "verdict"}
		if o.port {
			labels = append(labels, "port")
		}
		m.toWorld = m.counter("hubble_flows_to_world_total", "Flows, requests and denied packets to addresses outside the cluster.", o, labels...)
	}
	for _, metric := range m.all {
		if err := m.cfg.Registry.Register(metric.vec); err != nil {
			return err
		}
	}
	m.cfg.Flows(m.count)
	return m.cfg.Registry.Register(m.overflow)
}

func (m *Metrics) counter(name, help string, o *options, labels ...string) *metric {
	vec := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, append(o.names(), labels...))
	return m.limited(name, vec.MetricVec, maxCounters, func(values []string) func(float64) { return vec.WithLabelValues(values...).Add })
}

func (m *Metrics) histogram(name, help string, o *options, labels ...string) *metric {
	vec := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help}, append(o.names(), labels...))
	return m.limited(name, vec.MetricVec, maxHistograms, func(values []string) func(float64) { return vec.WithLabelValues(values...).Observe })
}

func (m *Metrics) limited(name string, vec *prometheus.MetricVec, limit int, adder func([]string) func(float64)) *metric {
	out := &metric{vec: vec, adder: adder, limit: limit, overflow: m.overflow.WithLabelValues(name), series: map[string]*series{}}
	m.all = append(m.all, out)
	return out
}

// Run deletes the series of deleted pods, workloads and namespaces.
func (m *Metrics) Run(ctx context.Context) error {
	for timing.Sleep(ctx, sweepEvery) {
		m.sweep()
	}
	return nil
}

func (m *Metrics) sweep() {
	view, known, read := m.cfg.View(), map[string]bool{"": true}, map[string]bool{}
	exists := func(owner string) bool {
		// Only the namespaces that have idle series are read.
		if namespace := fsm.ParseEndpointRef(owner).Namespace; !read[namespace] {
			read[namespace] = true
			for e := range view.EndpointsIn(namespace) {
				pod := e.Ref.String()
				known[namespaceScope.of(pod)], known[workloadScope.of(pod)], known[pod] = true, true, true
			}
		}
		_, isCluster := view.RemoteCluster(strings.TrimSuffix(owner, "/"))
		return known[owner] || isCluster
	}
	for _, metric := range m.all {
		metric.sweep(exists)
	}
}

func (m *Metrics) count(e *flows.ExplainedEvent, f flows.Flow) {
	ends, is, n := endsOf(e, &f), Classify(&f), float64(f.Count)
	if o := m.settings[kindDrop]; o != nil && f.Verdict == flows.Dropped {
		m.drops.add(o.values(ends, f.Direction).with(is.Reason, is.Protocol), n, f.Count)
	}
	if o := m.settings[kindFlow]; o != nil {
		m.flows.add(o.values(ends, f.Direction).with(is.Protocol, is.Type, is.Subtype, f.Verdict.String()), n, f.Count)
	}
	if o := m.settings[kindDNS]; o != nil && f.Request.IsDNS() {
		m.countQuestion(o, ends, &f, e.Request.Addresses)
	}
	if o := m.settings[kindHTTP]; o != nil && f.Request.Method != "" {
		m.countRequest(o.values(ends, f.Direction), &f)
	}
	if o := m.settings[kindHTTPV1]; o != nil && f.Request.Method != "" {
		m.countExchange(o, ends, &f)
	}
	if o := m.settings[kindPolicy]; o != nil {
		m.countVerdict(o, ends, &f)
	}
	if o := m.settings[kindWorld]; o != nil {
		m.countToWorld(o, e, &f, ends, is)
	}
	if e.Request == nil { // the connection of a request has its own event
		m.countPacket(e, &f, ends, is.Protocol)
	}
}

// rcodeNames are the descriptions in IANA's registry, which Hubble uses.
var rcodeNames = []string{"No Error", "Format Error", "Server Failure", "Non-Existent Domain", "Not Implemented", "Query Refused"}

func (m *Metrics) countQuestion(o *options, ends [2]end, f *flows.Flow, addresses int) {
	r, qtype := &f.Request, f.Request.QueryTypeName()
	if o.ignoreAAAA && qtype == "AAAA" {
		return
	}
	add := func(to *metric, ends [2]end, rcode string, addresses int) {
		labels := o.values(ends, f.Direction)
		if o.query {
			labels = labels.with(printable(strings.TrimSuffix(r.Host, ".")) + ".")
		}
		to.add(labels.with(rcode, qtype, strconv.Itoa(addresses)), float64(f.Count), f.Count)
	}
	if f.Verdict == flows.Dropped {
		add(m.queries, ends, "Policy denied", 0)
		return
	}
	rcode := r.RCodeName()
	if int(r.RCode) < len(rcodeNames) {
		rcode = rcodeNames[r.RCode]
	}
	add(m.queries, ends, "", 0)
	add(m.responses, [2]end{ends[1], ends[0]}, rcode, addresses) // as in Hubble, the source of an answer is the server
}

// printable makes a text that a client has chosen valid as the value of a label.
func printable(s string) string { return strings.ToValidUTF8(s, "?") }
