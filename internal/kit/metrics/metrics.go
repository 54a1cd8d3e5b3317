// Package metrics has the core's metrics for Prometheus, and lets features add theirs.
// Names begin with varve_. If Cilium has a metric
// with the same name after its prefix, both mean the same. docs/reference/metrics.md lists all metrics; a test checks
// the list.
//
// Counters and histograms are updated when something happens (ObserveRound, ObserveCommit and so on). Gauges
// are read from Sources at each scrape. A scrape reads only counters, sizes and the immutable View. It never
// reads a whole BPF map, and never takes a lock that a writer needs, so enforcement does not wait for a
// scrape.
package metrics

import (
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/x/version"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/projections"
)

const namespace = "varve"

// Values of the labels outcome and status, as in Cilium.
const (
	success = "success"
	fail    = "fail"
)

// Scopes of endpoint_regeneration_time_stats_seconds, as in Cilium.
const (
	scopeTotal  = "total"
	scopePolicy = "policyCalculation"
	scopeSync   = "mapSync"
)

// Values of the label operation.
const (
	opUpdate = "update"
	opDelete = "delete"
)

const (
	// DigestTables: the tables computed from the log were compared with those in the kernel.
	DigestTables = "tables"
	// DigestState: the agent's state was compared with a replay of the history.
	DigestState = "state"
)

// Values of the labels of nodes_all_events_received_total.
const (
	nodeAdd    = "add"
	nodeUpdate = "update"
	nodeDelete = "delete"
	sourceLog  = "log"
)

// outcomeError is the label for appends that failed, and so have no log.Outcome.
const outcomeError = "error"

// outcomes are the label's values for the outcomes of events.
var outcomes = map[log.Outcome]string{
	log.OutcomeApplied:  "applied",
	log.OutcomeRejected: "rejected",
	log.OutcomeConflict: "conflict",
	log.OutcomeRepeat:   "repeat",
}

// Metrics has the metrics of an agent. It is safe for concurrent use.
type Metrics struct {
	registry *prometheus.Registry
	logger   *slog.Logger
	declared []*Series

	policyDelay       prometheus.Observer
	regenerationTime  *prometheus.HistogramVec // scope, status
	regenerations     *prometheus.CounterVec   // outcome
	mapOps            *prometheus.CounterVec   // map_name, operation, outcome
	bootstrap         *prometheus.HistogramVec // scope, outcome
	commits           prometheus.Observer
	appends           *prometheus.CounterVec // outcome
	digestMismatches  *prometheus.CounterVec // digest
	mapDriftsRepaired *prometheus.CounterVec // map_name
	nodeEvents        *prometheus.CounterVec // event_type, source
	validations       prometheus.Counter

	rounds rounds
	rows   atomic.Pointer[writtenTables] // nil before the first round

	mu       sync.RWMutex
	sources  *Sources // nil while the agent starts or stops
	notReady string   // why sources is nil

	sizeCache sizeCache
}

// New makes the metrics of an agent that is starting.
func New(v version.Info, logger *slog.Logger) *Metrics {
	m := &Metrics{registry: prometheus.NewRegistry(), logger: logger, notReady: "the agent is starting"}
	m.policyDelay = m.Histograms("policy_implementation_delay",
		"Seconds from the event of a policy change until it is in force on this node, by the wall clock. If the clock was set back meanwhile, the value is 0.", 0.0005, 18).WithLabelValues()
	m.regenerationTime = m.Histograms("endpoint_regeneration_time_stats_seconds",
		"Time to update all endpoints of this node to a new revision: policyCalculation computes the tables, mapSync writes the differences, total is both.",
		0.0001, 18, "scope", "status")
	m.regenerations = m.Counters("endpoint_regenerations_total",
		"Attempts to update all endpoints of this node to a new revision.", "outcome")
	m.mapOps = m.Counters("bpf_map_ops_total",
		"Rows written (update) and deleted (delete) in successful updates. fail: rows that did not fit into a map. Other failures are in endpoint_regenerations_total.", "map_name", "operation", "outcome")
	m.bootstrap = m.Histograms("agent_bootstrap_seconds",
		"Time from the agent's start to the end of a phase. restore: the log was replayed. bpfBase: programs and maps are loaded. mapsInit: the maps have all rows. overall: the API answers.", 0.01, 14, "scope", "outcome")
	m.commits = m.Histograms("log_commit_seconds",
		"Time until a Raft entry is durable and applied. An entry has all events that were waiting.", 0.0001, 16).WithLabelValues()
	m.appends = m.Counters("log_append_total",
		"Events proposed to the log: applied, rejected, conflict (the stream was not at the expected revision), repeat (a request id seen before), error (any other reason, such as a full disk).", "outcome")
	m.digestMismatches = m.Counters("digest_mismatch_total",
		"How often two digests differed that should be equal. tables: the kernel's maps and the tables computed from the log, compared by varve status --verify. state: the state at the agent's start and the one computed from its history, compared after each start.", "digest")
	m.mapDriftsRepaired = m.Counters("map_drift_repaired_total",
		"Rows of BPF maps that somebody else had changed and that were repaired.", "map_name")
	m.nodeEvents = m.Counters("nodes_all_events_received_total",
		"Events about nodes that this one has received: add, update, delete. source is log.", "event_type", "source")
	m.validations = m.Counters("nodes_all_datapath_validations_total",
		"How often the whole datapath of this node was checked; differences are repaired.").WithLabelValues()
	m.initSeries()

	m.Gauges("build_info", "Always 1; the labels have the version of varve.", "version", "revision", "goversion", "goos", "goarch").
		WithLabelValues(v.Version, v.Commit, v.Go, runtime.GOOS, runtime.GOARCH).Set(1)
	m.Declare(scraped...)
	m.registry.MustRegister(scrapeCollector{m}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// initSeries creates all series with known labels at 0. Otherwise Prometheus would not see the first increase.
func (m *Metrics) initSeries() {
	for name := range new(dataplane.Stats).ByMap() {
		m.mapOps.WithLabelValues(name, opUpdate, success)
		m.mapOps.WithLabelValues(name, opDelete, success)
		m.mapOps.WithLabelValues(name, opUpdate, fail)
		m.mapDriftsRepaired.WithLabelValues(name)
	}
	for _, o := range outcomes {
		m.appends.WithLabelValues(o)
	}
	m.appends.WithLabelValues(outcomeError)
	for _, kind := range []string{nodeAdd, nodeUpdate, nodeDelete} {
		m.nodeEvents.WithLabelValues(kind, sourceLog)
	}
	m.digestMismatches.WithLabelValues(DigestTables)
	m.digestMismatches.WithLabelValues(DigestState)
	for _, o := range []string{success, fail} {
		m.regenerations.WithLabelValues(o)
	}
}

// ObserveCommit counts one Raft entry and its events. It is used as raftlog.Config.Observe.
func (m *Metrics) ObserveCommit(c raftlog.Commit) {
	if c.Err != nil {
		m.appends.WithLabelValues(outcomeError).Add(float64(c.Events))
		return
	}
	m.commits.Observe(c.Took.Seconds())
	var by [8]int
	for _, r := range c.Results {
		by[r.Outcome&7]++
	}
	for o, name := range outcomes {
		if n := by[o]; n > 0 {
			m.appends.WithLabelValues(name).Add(float64(n))
		}
	}
}

// ObserveRound counts one round of the projection loop.
func (m *Metrics) ObserveRound(r Round) {
	outcome, built := success, success
	if r.Err != nil {
		outcome = fail
	}
	if r.Tables == nil {
		built = fail
	} else {
		m.regenerationTime.WithLabelValues(scopeSync, outcome).Observe(r.Sync.Seconds())
	}
	m.regenerationTime.WithLabelValues(scopePolicy, built).Observe(r.Build.Seconds())
	m.regenerationTime.WithLabelValues(scopeTotal, outcome).Observe((r.Build + r.Sync).Seconds())
	m.regenerations.WithLabelValues(outcome).Inc()
	if r.Err != nil {
		m.countOverflow(r.Err)
		return
	}
	if r.Overflow != nil {
		m.countOverflow(r.Overflow)
	}
	for name, c := range r.Stats.ByMap() {
		if c != (dataplane.Changes{}) {
			m.mapOps.WithLabelValues(name, opUpdate, success).Add(float64(c.Added + c.Updated))
			m.mapOps.WithLabelValues(name, opDelete, success).Add(float64(c.Deleted))
		}
	}
	m.rows.Store(&writtenTables{r.Tables, len(r.Stats.Unbound)})
	m.rounds.ended(r.Revision, r.Ended)
}

// writtenTables is what the last round wrote. Its rows are counted at a scrape, since rounds are far more frequent.
type writtenTables struct {
	tables  *projections.Tables
	unbound int // endpoints without a row
}

// count returns the number of rows in each map.
func (w *writtenTables) count() projections.Need {
	rows := w.tables.Need()
	rows[projections.EndpointMap.Name()] -= w.unbound
	return rows
}

// countOverflow counts the rows that did not fit into full maps. Several maps may be full at once.
func (m *Metrics) countOverflow(err error) {
	var several interface{ Unwrap() []error }
	if errors.As(err, &several) {
		for _, e := range several.Unwrap() {
			m.countOverflow(e)
		}
		return
	}
	var full *datapath.FullError
	if errors.As(err, &full) {
		m.mapOps.WithLabelValues(full.Map, opUpdate, fail).Add(float64(full.Unfit))
	}
	var uncomputed *projections.SizeError
	if errors.As(err, &uncomputed) {
		m.mapOps.WithLabelValues(projections.PolicyMap.Name(), opUpdate, fail).Add(float64(uncomputed.Need - uncomputed.Limit))
	}
}

// Bootstrapped records the end of a phase of the agent's start. after is the time since the start of the process.
func (m *Metrics) Bootstrapped(scope string, after time.Duration) {
	m.bootstrap.WithLabelValues(scope, success).Observe(after.Seconds())
}

// DigestMismatch counts two digests that differ and should be equal. digest is DigestTables or DigestState.
func (m *Metrics) DigestMismatch(digest string) { m.digestMismatches.WithLabelValues(digest).Inc() }

// MapDriftRepaired counts rows of a map that somebody else had changed and that the agent repaired.
func (m *Metrics) MapDriftRepaired(mapName string, rows int) {
	m.mapDriftsRepaired.WithLabelValues(mapName).Add(float64(rows))
}

// DatapathValidated counts a check of the whole datapath.
func (m *Metrics) DatapathValidated() { m.validations.Inc() }
