package encryption

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/internal/kit/metrics"
)

// series are the metrics of IPsec.
type series struct {
	peers  *prometheus.GaugeVec
	errors *prometheus.CounterVec
}

func (s *series) declare(m *metrics.Metrics) {
	s.peers = m.Gauges("ipsec_peers", "Addresses of other nodes, by how packets to them are sent: encrypted, plain (clear text), "+
		"or waiting (dropped until they can be encrypted again). 0 without --enable-ipsec.", "state")
	s.errors = m.Counters("ipsec_xfrm_error_total", "Packets that the kernel's IPsec has dropped since the agent's start, "+
		"by the kernel's name for the reason (/proc/net/xfrm_stat).", "error")
	s.ObserveEncryption(map[string]int{"encrypted": 0, "plain": 0, "waiting": 0})
	for _, reason := range []string{"XfrmInNoStates", "XfrmInStateProtoError", "XfrmInTmplMismatch", "XfrmOutNoStates", "XfrmOutPolBlock"} {
		s.errors.WithLabelValues(reason)
	}
}

// ObserveEncryption records how many addresses of other nodes are in each state (see package ipsec).
func (s *series) ObserveEncryption(states map[string]int) {
	for state, n := range states {
		s.peers.WithLabelValues(state).Set(float64(n))
	}
}

// EncryptionFailed counts packets that the kernel's IPsec has dropped.
func (s *series) EncryptionFailed(reason string, packets uint64) {
	s.errors.WithLabelValues(reason).Add(float64(packets))
}
