package l2

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/internal/kit/metrics"
)

// Series has the metrics of a node's L2 announcements.
type Series struct {
	addresses     *prometheus.GaugeVec   // state
	announcements *prometheus.CounterVec // outcome
	claims        prometheus.Counter
	moves         *prometheus.CounterVec // cause
}

// NewSeries adds the metrics of L2 announcements to those of an agent.
func NewSeries(all *metrics.Metrics) *Series {
	m := &Series{
		addresses: all.Gauges("l2_responder_addresses", "Addresses of services that this node's log gives to it: answered, "+
			"silenced (another node has proved that they have moved), or unanswered (no interface is up for them).", "state"),
		announcements: all.Counters("l2_announcements_total",
			"Gratuitous ARP packets and unsolicited neighbour advertisements that this node has sent.", "outcome"),
		claims: all.Counters("l2_claims_total", "Messages that this node has sent to nodes whose log is behind, "+
			"so that they stop answering for addresses that have moved.").WithLabelValues(),
		moves: all.Counters("l2_moves_total", "Addresses whose owner this node has changed as the leader: "+
			"new, failure, planned, ineligible (no policy, backend or link), balance.", "cause"),
	}
	m.SetAddresses(0, 0, 0)
	m.announcements.WithLabelValues("success")
	m.announcements.WithLabelValues("fail")
	for _, cause := range []string{"new", "failure", "planned", "ineligible", "balance"} {
		m.moves.WithLabelValues(cause)
	}
	return m
}

// CountMove counts an announced address whose owner this node has changed.
func (m *Series) CountMove(cause string) { m.moves.WithLabelValues(cause).Inc() }

// SetAddresses sets how many addresses the node owns in each state.
func (m *Series) SetAddresses(answered, silenced, unanswered int) {
	for state, n := range map[string]int{"answered": answered, "silenced": silenced, "unanswered": unanswered} {
		m.addresses.WithLabelValues(state).Set(float64(n))
	}
}

// CountAnnouncement counts an announcement that was sent, or could not be sent.
func (m *Series) CountAnnouncement(sent bool) {
	outcome := "fail"
	if sent {
		outcome = "success"
	}
	m.announcements.WithLabelValues(outcome).Inc()
}

// CountClaim counts a claim.
func (m *Series) CountClaim() { m.claims.Inc() }
