package metrics

import (
	"context"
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
	"github.com/varve-net/varve/internal/flows"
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
	// Voter adds the series of users' certificates, which are too many to repeat on every node.
	Voter bool
	// InForce is the revision of the tables in force.
	InForce func() log.Revision
	// Unready returns the state of each local endpoint that is not ready, as a value of the label
	// endpoint_state. It may include endpoints that no longer exist.
	Unready func() map[fsm.EndpointRef]string
	// Flows returns the numbers of the flow record; nil if there is no flow record.
	Flows func() flows.Stats
	// Overuses returns the endpoints that have used up their share of a common resource; nil if that is not
	// checked.
	Overuses func() []datapath.Overuse
	// NAT returns how full the NAT maps and the source ports are. It may be nil.
	NAT func() datapath.NATUse
	// Health returns the result of each check of the node's health: nil, or why the check fails.
	Health func() map[string]error
	// AboutOthers names the checks of Health that another node can make fail. /healthz ignores them.
	AboutOthers []string
	// Local names the checks that nothing outside this node can make fail. /readyz looks only at them.
	Local []string
	// Reach returns, for "node" and "endpoint", how many of them answered the last probe, did not answer, and
	// were not probed yet. It is nil if there are no probes.
	Reach func() map[string][3]int
	// Announced returns how many announced addresses this node owns, and how many have no owner; nil: none.
	Announced func() (own, ownerless int)
	// Findings returns how many objects of Kubernetes do not do what they say, by problem; nil without Kubernetes.
	Findings func() map[string]int
	// BGP returns the node's sessions with routers. It may be nil.
	BGP func() []BGPSession
	// HistoryMaxBytes is how large the history may become; 0: no limit.
	HistoryMaxBytes int64
	// ArchiveBehind returns the age of the oldest event that the archive lacks; nil if the node watches no archive.
	ArchiveBehind func() time.Duration
	// JetStreamBehind returns the age of the oldest event that JetStream lacks; nil if the node watches no stream.
	JetStreamBehind func() time.Duration
	// Upgrade describes the cluster's upgrade. endsNS is positive if the leader has said when it finishes it.
	Upgrade func() (unfinished bool, endsNS int64, oldFollowers int)
	// Outages counts the open outages by namespace and kind. counts is nil on a node that leaves that to another.
	Outages func(context.Context) (counts map[[2]string]int, complete bool, err error)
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

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(namespace, "", name), help, labels, nil)
}

// Metrics that are read at each scrape.
var (
	descPolicy          = desc("policy", "Policies.")
	descPolicyMax       = desc("policy_max_revision", "Revision of the last policy change in force on this node. After a restart, earlier deletions do not count.")
	descIdentity        = desc("identity", "Identities: cluster_local of workloads, reserved with fixed numbers.", "type")
	descNodes           = desc("nodes_all_num", "Nodes of the cluster; those that left are not among them.")
	descClusters        = desc("clustermesh_remote_clusters", "Other clusters that this one follows, by whether they answer: heard or silent.", "state")
	descGlobal          = desc("clustermesh_global_services", "Services that also have backends in other clusters.")
	descReach           = desc("node_health_connectivity_status", "Other nodes, and an endpoint of each, by whether the last probe was answered: reachable, unreachable, or unknown before the first.", "type", "status")
	descEndpointState   = desc("endpoint_state", "Endpoints of the node that are ready, not-activated, no-interface, disconnected (but still recorded) or invalid (anything else).", "endpoint_state")
	descOwned           = desc("l2_addresses_owned", "Addresses of services for which this node answers ARP and NDP.")
	descOwnerless       = desc("l2_addresses_without_owner", "Addresses that an L2 policy announces, and for which no node answers.")
	descPressure        = desc("bpf_map_pressure", "How full the map is; 1 is full. For maps that packets fill (ct4, ct6, fragments, held), the part of the rows that containers may use. nat is for short and half-open translated flows, and nat_assured for established ones.", "map_name")
	descNATPorts        = desc("nat_port_pressure", "Part of the source ports that is taken, for the destination with the fewest free ones; 1 is all. forwarded: for clients of a backend on another node. masqueraded: for containers.", "type")
	descDropCount       = desc("drop_count_total", "Dropped packets, to a container (INGRESS) or from one (EGRESS). The BPF programs count them, also while no agent runs.", "reason", "direction")
	descAuditCount      = desc("policy_audit_count_total", "First packets of flows that passed only because of audit mode, by the reason for which policy would have dropped them. They also count as forwarded.", "reason", "direction")
	descDropBytes       = desc("drop_bytes_total", "Bytes of dropped packets.", "reason", "direction")
	descForwardCount    = desc("forward_count_total", "Forwarded packets. A packet between two containers of the node counts once for each direction.", "direction")
	descForwardBytes    = desc("forward_bytes_total", "Bytes of forwarded packets.", "direction")
	descEventsLost      = desc("events_lost_total", "Events about drops and flows that did not fit into the ring buffer. The packets themselves are still counted.")
	descRevision        = desc("log_revision", "Revision of the log's head on this node.")
	descChain           = desc("log_chain", "The chain value at varve_log_revision, as two numbers of 13 hexadecimal digits each (printf '%013x'). With it, whoever collects the metrics is a witness.", "digits")
	descLag             = desc("log_apply_lag", "Revisions by which the tables in force are behind the log's head.")
	descHistoryBytes    = desc("log_history_bytes", "Size of the history's files.")
	descHistoryMax      = desc("log_history_max_bytes", "Size at which the history deletes its oldest records; 0: it never does.")
	descHealth          = desc("health", "1 if a check of the node's health is good, 0 if it fails; varve status says why.", "check")
	descFlowBytes       = desc("flow_store_bytes", "Size of the files of the flow record (varve observe).")
	descFlowEvents      = desc("flow_store_events_total", "Events that were added to the flow record since the agent's start.")
	descFlowMissing     = desc("flow_store_missing_events", "Events that are missing in the flow record. lost: the ring buffer was full. overflowed: one container had too many different flows within five seconds.", "reason")
	descFlowOldest      = desc("flow_store_oldest_timestamp_seconds", "Time of the oldest entry in the flow record, in seconds since the Unix epoch.")
	descHistoryLost     = desc("log_history_lost_revisions", "Revisions that cannot be read from the node's history.")
	descClockBehind     = desc("log_clock_behind_seconds", "Seconds by which the node's clock is behind the time of the log's last event. New events have the time of the last one, until the clock has caught up or the leader has set the log's time back.")
	descOveruse         = desc("endpoint_share_used", "How much of its share of a common resource an endpoint uses; 1 is all. Only for endpoints that have used up their share.", "endpoint", "of")
	descArchiveBehind   = desc("archive_behind_seconds", "Age of the oldest event that this voter has not seen in the archive; 0 if there is none.")
	descUnfinished      = desc("upgrade_unfinished", "1 while the previous release can take over again, and new features wait; else 0.")
	descUpgradeEnds     = desc("upgrade_finish_timestamp_seconds", "When the leader finishes the upgrade. Absent if it has not said so.")
	descOldFollowers    = desc("upgrade_old_followers", "Programs of another release that follow the whole log at this node, during an upgrade.")
	descJetStreamBehind = desc("jetstream_behind_seconds", "Age of the oldest event that this voter has not seen in JetStream; 0 if there is none.")
	descFindings        = desc("kubernetes_findings", "Objects of Kubernetes that do not do what they say. Only the node that follows Kubernetes counts them; the others have 0.", "problem")
	descHistoryFirst    = desc("log_history_first_revision", "Oldest revision in the history.")
)

// scrapeCollector collects the metrics that are read from Sources. It collects none while no sources are attached.
type scrapeCollector struct{ m *Metrics }

// Describe implements prometheus.Collector.
func (scrapeCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descPolicy, descPolicyMax, descIdentity, descNodes, descReach, descClusters, descGlobal, descEndpointState, descPressure, descDropCount, descDropBytes,
		descOwned, descOwnerless, descNATPorts,
		descForwardCount, descForwardBytes, descEventsLost, descRevision, descChain, descLag, descHistoryBytes, descHistoryMax, descHealth, descHistoryFirst, descHistoryLost, descClockBehind,
		descFlowBytes, descFlowEvents, descFlowMissing, descFlowOldest, descOveruse, descArchiveBehind, descJetStreamBehind, descFindings,
		descUnfinished, descUpgradeEnds, descOldFollowers, descOutages, descOutagesComplete,
		descBGPSession, descBGPBFD, descBGPAdvertised, descBGPReceived,
		descPoolAvailable, descPoolUsed, descUnsatisfied, descCertificateExpiry,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (s scrapeCollector) Collect(ch chan<- prometheus.Metric) {
	s.m.mu.RLock()
	defer s.m.mu.RUnlock()
	src := s.m.sources
	if src == nil {
		return
	}
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}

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
	s.m.outages.collect(src, gauge)
	if src.Upgrade != nil {
		unfinished, endsNS, followers := src.Upgrade()
		gauge(descUnfinished, map[bool]float64{true: 1}[unfinished])
		if unfinished {
			gauge(descOldFollowers, float64(followers))
		}
		if unfinished && endsNS > 0 {
			gauge(descUpgradeEnds, float64(endsNS/int64(time.Second)))
		}
	}
	if src.JetStreamBehind != nil {
		gauge(descJetStreamBehind, src.JetStreamBehind().Seconds())
	}
	if src.ArchiveBehind != nil {
		gauge(descArchiveBehind, src.ArchiveBehind().Seconds())
	}
	gauge(descHistoryLost, float64(src.Log.HistoryLost()))
	gauge(descClockBehind, src.Log.ClockBehind().Seconds())
	if size, err := src.Log.HistoryBytes(); err != nil {
		ch <- prometheus.NewInvalidMetric(descHistoryBytes, err)
	} else {
		gauge(descHistoryBytes, float64(size))
	}

	c := s.m.sizeCache.get(view, src.Node)
	gauge(descPolicy, float64(c.policies))
	gauge(descPolicyMax, float64(s.m.rounds.policyRevision()))
	gauge(descIdentity, float64(c.identities), "cluster_local")
	gauge(descIdentity, float64(reservedIdentities), "reserved")
	gauge(descNodes, float64(c.nodes))
	gauge(descClusters, float64(c.heard), "heard")
	gauge(descClusters, float64(c.silent), "silent")
	gauge(descGlobal, float64(c.global))
	var own, ownerless int
	if src.Announced != nil {
		own, ownerless = src.Announced()
	}
	gauge(descOwned, float64(own))
	gauge(descOwnerless, float64(ownerless))
	collectPools(view, gauge)
	if src.Voter {
		collectCertificates(view, time.Now(), gauge)
	}
	if src.Reach != nil {
		for kind, counts := range src.Reach() {
			for i, status := range []string{"reachable", "unreachable", "unknown"} {
				gauge(descReach, float64(counts[i]), kind, status)
			}
		}
	}
	for state, n := range states(view, src, c.endpoints) {
		gauge(descEndpointState, float64(n), state)
	}
	if written := s.m.rows.Load(); written != nil {
		rows := written.count()
		for name, capacity := range src.Datapath.Capacities() {
			gauge(descPressure, float64(rows[name])/float64(capacity), name)
		}
	}
	if src.Datapath != nil { // a recorder has none
		for _, use := range src.Datapath.MapUses() {
			gauge(descPressure, float64(use.Used)/float64(use.Room), use.Map)
		}
		collectCounters(src.Datapath, ch)
	}
	if src.NAT != nil {
		use := src.NAT()
		gauge(descPressure, use.Unassured.Pressure(), "nat")
		gauge(descPressure, use.Assured.Pressure(), "nat_assured")
		gauge(descNATPorts, use.Forwarded.Pressure(), "forwarded")
		gauge(descNATPorts, use.Masqueraded.Pressure(), "masqueraded")
	}
	if src.Overuses != nil {
		for _, o := range src.Overuses() {
			used := 1.0
			if o.Limit > 0 {
				used = float64(o.Uses) / float64(o.Limit)
			}
			gauge(descOveruse, used, o.Endpoint, o.Resource)
		}
	}
	if src.Findings != nil {
		for problem, n := range src.Findings() {
			gauge(descFindings, float64(n), problem)
		}
	}
	if src.BGP != nil {
		collectBGP(src.BGP(), ch)
	}
	if src.Flows != nil {
		collectFlows(src.Flows(), ch)
	}
}

func collectFlows(st flows.Stats, ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(descFlowBytes, float64(st.Bytes))
	gauge(descFlowMissing, float64(st.Lost), "lost")
	gauge(descFlowMissing, float64(st.Overflowed), "overflowed")
	if st.FromNS != 0 {
		gauge(descFlowOldest, float64(st.FromNS)/1e9)
	}
	ch <- prometheus.MustNewConstMetric(descFlowEvents, prometheus.CounterValue, float64(st.Observed))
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
		ch <- prometheus.NewInvalidMetric(descDropCount, err)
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
	counter := func(d *prometheus.Desc, v uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), labels...)
	}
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
	once   sync.Once
	local  *index.Index[fsm.Endpoint]
	global *index.Index[fsm.Service]
	nodes  *index.Index[fsm.Node]
}

type sizes struct {
	policies, identities, nodes, endpoints int // endpoints: only those of this node
	heard, silent, global                  int // heard and silent: other clusters; global: services that also have their backends
}

func (c *sizeCache) get(view fsm.View, node string) sizes {
	c.once.Do(func() {
		c.local = index.Endpoints(func(e *fsm.Endpoint) bool { return e.Node == node })
		c.global = index.Services((*fsm.Service).Global)
		c.nodes = index.Nodes(func(*fsm.Node) bool { return true })
	})
	rows := view.Sizes()
	s := sizes{
		policies:   rows.Policies,
		identities: rows.Identities - rows.RemoteIdentities,
		nodes:      c.nodes.Len(view),
		endpoints:  c.local.Len(view),
		global:     c.global.Len(view),
	}
	for x := range view.RemoteClusters() {
		if x.Silent {
			s.silent++
		} else {
			s.heard++
		}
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
