package metrics

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// Log has the methods of the log that a scrape uses.
type Log interface {
	View() fsm.View
	Head() (log.Revision, log.Hash)
	First() log.Revision
	HistoryBytes() (int64, error)
	// HistoryLost is the number of revisions that cannot be read from the history.
	HistoryLost() uint64
	ClockBehind() time.Duration
}

// Datapath has the methods of the datapath that a scrape uses.
type Datapath interface {
	Counters() (counters []datapath.Counter, lostEvents uint64, err error)
	Capacities() map[string]int
	MapUses() []datapath.MapUse
}

// Sources are what a scrape reads. All methods and functions must return at once, and be safe for concurrent
// use.
type Sources struct {
	Node     string
	Log      Log
	Datapath Datapath
	// InForce is the revision of the tables in force.
	InForce func() log.Revision
	// Unready returns the state of each local endpoint that is not ready, as a value of the label
	// endpoint_state. It may include endpoints that no longer exist.
	Unready func() map[fsm.EndpointRef]string
	// Health returns the result of each check of the node's health: nil, or why the check fails.
	Health func() map[string]error
	// AboutOthers names the checks of Health that another node can make fail. /healthz ignores them.
	AboutOthers []string
	// Local names the checks that nothing outside this node can make fail. /readyz looks only at them.
	Local []string
	// HistoryMaxBytes is how large the history may become; 0: no limit.
	HistoryMaxBytes int64
	// Features gives the values of the features' series. It may be nil.
	Features func(Scrape)
}

// Ready marks the agent as started. From now on, scrapes read their gauges from s, and /healthz
// reports the result of s.Health.
func (m *Metrics) Ready(s Sources) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sources = &s
}

// NotReady ends the use of the sources. When it returns, no scrape uses them any more. From then on
// /healthz fails with reason.
func (m *Metrics) NotReady(reason string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sources, m.notReady = nil, reason
}

// Health returns the checks that fail, one in each line, or nil.
func (m *Metrics) Health() error {
	return m.failing(func(s *Sources, check string) bool { return !slices.Contains(s.AboutOthers, check) })
}

func (m *Metrics) readiness() error {
	return m.failing(func(s *Sources, check string) bool { return slices.Contains(s.Local, check) })
}

func (m *Metrics) failing(counts func(s *Sources, check string) bool) error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.sources == nil {
		return errors.New(m.notReady)
	}
	checks := m.sources.Health()
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(checks)) {
		if err := checks[name]; err != nil && counts(m.sources, name) {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
	}
	return errors.Join(errs...)
}

// Metrics that are read at each scrape.
var (
	descPolicy        = Gauge("policy", "Policies.")
	descPolicyMax     = Gauge("policy_max_revision", "Revision of the last policy change in force on this node. After a restart, earlier deletions do not count.")
	descIdentity      = Gauge("identity", "Identities: cluster_local of workloads, reserved with fixed numbers.", "type")
	descNodes         = Gauge("nodes_all_num", "Nodes of the cluster; those that left are not among them.")
	descEndpointState = Gauge("endpoint_state", "Endpoints of the node that are ready, not-activated, no-interface, disconnected (but still recorded) or invalid (anything else).", "endpoint_state")
	MapPressure       = Gauge("bpf_map_pressure", "How full the map is; 1 is full. For maps that packets fill (ct4, ct6, fragments, held), the part of the rows that containers may use. nat is for short and half-open translated flows, and nat_assured for established ones.", "map_name")
	descDropCount     = Counter("drop_count_total", "Dropped packets, to a container (INGRESS) or from one (EGRESS). The BPF programs count them, also while no agent runs.", "reason", "direction")
	descAuditCount    = Counter("policy_audit_count_total", "First packets of flows that passed only because of audit mode, by the reason for which policy would have dropped them. They also count as forwarded.", "reason", "direction")
	descDropBytes     = Counter("drop_bytes_total", "Bytes of dropped packets.", "reason", "direction")
	descForwardCount  = Counter("forward_count_total", "Forwarded packets. A packet between two containers of the node counts once for each direction.", "direction")
	descForwardBytes  = Counter("forward_bytes_total", "Bytes of forwarded packets.", "direction")
	descEventsLost    = Counter("events_lost_total", "Events about drops and flows that did not fit into the ring buffer. The packets themselves are still counted.")
	descRevision      = Gauge("log_revision", "Revision of the log's head on this node.")
	descChain         = Gauge("log_chain", "The chain value at varve_log_revision, as two numbers of 13 hexadecimal digits each (printf '%013x'). With it, whoever collects the metrics is a witness.", "digits")
	descLag           = Gauge("log_apply_lag", "Revisions by which the tables in force are behind the log's head.")
	descHistoryBytes  = Gauge("log_history_bytes", "Size of the history's files.")
	descHistoryMax    = Gauge("log_history_max_bytes", "Size at which the history deletes its oldest records; 0: it never does.")
	descHealth        = Gauge("health", "1 if a check of the node's health is good, 0 if it fails; varve status says why.", "check")
	descHistoryLost   = Gauge("log_history_lost_revisions", "Revisions that cannot be read from the node's history.")
	descClockBehind   = Gauge("log_clock_behind_seconds", "Seconds by which the node's clock is behind the time of the log's last event. New events have the time of the last one, until the clock has caught up or the leader has set the log's time back.")
	descHistoryFirst  = Gauge("log_history_first_revision", "Oldest revision in the history.")
)

var scraped = []*Series{
	descPolicy, descPolicyMax, descIdentity, descNodes, descEndpointState, MapPressure,
	descDropCount, descAuditCount, descDropBytes, descForwardCount, descForwardBytes, descEventsLost,
	descRevision, descChain, descLag, descHistoryBytes, descHistoryMax, descHealth,
	descHistoryLost, descClockBehind, descHistoryFirst,
}

// scrapeCollector collects the metrics that are read from Sources. It collects none while no sources are attached.
type scrapeCollector struct{ m *Metrics }

// Describe implements prometheus.Collector. It describes nothing, because features declare their series later.
func (scrapeCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s scrapeCollector) Collect(ch chan<- prometheus.Metric) {
	s.m.mu.RLock()
	defer s.m.mu.RUnlock()
	src := s.m.sources
	if src == nil {
		return
	}
	gauge := sendTo(ch)

	// Read the head last: if it moves meanwhile, the lag is at most too large, and never negative.
	inForce := src.InForce()
	view := src.Log.View()
	head, chain := src.Log.Head()
	gauge(descRevision, float64(head))
	// The value of a metric has only 53 bits, so the chain value is split into two values of 52 bits. Together they
	// are long enough that nobody can forge a log with the same values.
	for _, digits := range []struct {
		label       string
		first, last int
	}{{"1-13", 0, 13}, {"14-26", 13, 26}} {
		n, _ := strconv.ParseUint(chain.String()[digits.first:digits.last], 16, 64) // a hash always has these digits
		gauge(descChain, float64(n), digits.label)
	}
	gauge(descLag, float64(head)-float64(inForce))
	gauge(descHistoryFirst, float64(src.Log.First()))
	gauge(descHistoryMax, float64(src.HistoryMaxBytes))
	for check, err := range src.Health() {
		holds := 1.0
		if err != nil {
			holds = 0
		}
		gauge(descHealth, holds, check)
	}
	gauge(descHistoryLost, float64(src.Log.HistoryLost()))
	gauge(descClockBehind, src.Log.ClockBehind().Seconds())
	if size, err := src.Log.HistoryBytes(); err != nil {
		ch <- prometheus.NewInvalidMetric(descHistoryBytes.desc, err)
	} else {
		gauge(descHistoryBytes, float64(size))
	}

	c := s.m.sizeCache.get(view, src.Node)
	gauge(descPolicy, float64(c.policies))
	gauge(descPolicyMax, float64(s.m.rounds.policyRevision()))
	gauge(descIdentity, float64(c.identities), "cluster_local")
	gauge(descIdentity, float64(reservedIdentities), "reserved")
	gauge(descNodes, float64(c.nodes))
	for state, n := range states(view, src, c.endpoints) {
		gauge(descEndpointState, float64(n), state)
	}
	if written := s.m.rows.Load(); written != nil {
		rows := written.count()
		for name, capacity := range src.Datapath.Capacities() {
			gauge(MapPressure, float64(rows[name])/float64(capacity), name)
		}
	}
	if src.Datapath != nil { // a recorder has none
		for _, use := range src.Datapath.MapUses() {
			gauge(MapPressure, float64(use.Used)/float64(use.Room), use.Map)
		}
		collectCounters(src.Datapath, ch)
	}
	if src.Features != nil {
		src.Features(Scrape{View: view, Set: gauge})
	}
}

// states counts the local endpoints by state.
func states(view fsm.View, src *Sources, endpoints int) map[string]int {
	n := map[string]int{}
	for ref, state := range src.Unready() {
		if ep, ok := view.Endpoint(ref); ok && ep.Node == src.Node {
			n[state]++
			endpoints--
		}
	}
	n["ready"] = endpoints
	return n
}

// directions are named as in Cilium.
var directions = [2]string{abi.Egress: "EGRESS", abi.Ingress: "INGRESS"}

func collectCounters(d Datapath, ch chan<- prometheus.Metric) {
	counters, lost, err := d.Counters()
	if err != nil {
		ch <- prometheus.NewInvalidMetric(descDropCount.desc, err)
		return
	}
	var sums, audited [abi.ReasonCount][2]datapath.Counter
	for _, c := range counters {
		if c.Audited {
			audited[c.Reason][c.Direction] = c
		} else {
			sums[c.Reason][c.Direction] = c
		}
	}
	set := sendTo(ch)
	counter := func(s *Series, v uint64, labels ...string) { set(s, float64(v), labels...) }
	counter(descEventsLost, lost)
	for _, r := range []abi.Reason{abi.PolicyDefaultDeny, abi.PolicyDenied} {
		for dir, c := range audited[r] {
			counter(descAuditCount, c.Packets, r.String(), directions[dir])
		}
	}
	for reason, by := range sums {
		for dir, c := range by {
			if r := abi.Reason(reason); r == abi.Forwarded {
				counter(descForwardCount, c.Packets, directions[dir])
				counter(descForwardBytes, c.Bytes, directions[dir])
			} else {
				counter(descDropCount, c.Packets, r.String(), directions[dir])
				counter(descDropBytes, c.Bytes, r.String(), directions[dir])
			}
		}
	}
}

// sizeCache follows the sizes from one View to the next.
type sizeCache struct {
	once  sync.Once
	local *index.Index[fsm.Endpoint]
	nodes *index.Index[fsm.Node]
}

type sizes struct {
	policies, identities, nodes, endpoints int // endpoints: only those of this node
}

func (c *sizeCache) get(view fsm.View, node string) sizes {
	c.once.Do(func() {
		c.local = index.Endpoints(func(e *fsm.Endpoint) bool { return e.Node == node })
		c.nodes = index.Nodes(func(*fsm.Node) bool { return true })
	})
	rows := view.Sizes()
	s := sizes{
		policies:   rows.Policies,
		identities: rows.Identities - rows.RemoteIdentities,
		nodes:      c.nodes.Len(view),
		endpoints:  c.local.Len(view),
	}
	return s
}

// reservedIdentities is the number of identities with a fixed number.
var reservedIdentities = func() (n int) {
	for id := range abi.IdentityFirstDynamic {
		if policy.ReservedLabels(id) != nil {
			n++
		}
	}
	return n
}()
