package metrics

import "github.com/prometheus/client_golang/prometheus"

// L2 has the metrics of a node's L2 announcements.
type L2 struct {
	addresses     *prometheus.GaugeVec   // state
	announcements *prometheus.CounterVec // outcome
	claims        prometheus.Counter
}

func newL2(r prometheus.Registerer) *L2 {
	m := &L2{
		addresses: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Namespace: namespace, Name: "l2_responder_addresses",
			Help: "Addresses of services that this node's log gives to it: answered, " +
				"silenced (another node has proved that they have moved), or unanswered (no interface is up for them).",
		}, []string{"state"}),
		announcements: counters("l2_announcements_total",
			"Gratuitous ARP packets and unsolicited neighbour advertisements that this node has sent.", "outcome"),
		claims: prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: namespace, Name: "l2_claims_total",
			Help: "Messages that this node has sent to nodes whose log is behind, so that they stop answering for addresses that have moved.",
		}),
	}
	m.SetAddresses(0, 0, 0)
	m.announcements.WithLabelValues(success)
	m.announcements.WithLabelValues(fail)
	r.MustRegister(m.addresses, m.announcements, m.claims)
	return m
}

// L2 returns the metrics of L2 announcements.
func (m *Metrics) L2() *L2 { return m.l2 }

// SetAddresses sets how many addresses the node owns in each state.
func (m *L2) SetAddresses(answered, silenced, unanswered int) {
	for state, n := range map[string]int{"answered": answered, "silenced": silenced, "unanswered": unanswered} {
		m.addresses.WithLabelValues(state).Set(float64(n))
	}
}

// CountAnnouncement counts an announcement that was sent, or could not be sent.
func (m *L2) CountAnnouncement(sent bool) {
	outcome := fail
	if sent {
		outcome = success
	}
	m.announcements.WithLabelValues(outcome).Inc()
}

// CountClaim counts a claim.
func (m *L2) CountClaim() { m.claims.Inc() }
