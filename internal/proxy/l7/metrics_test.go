package l7

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

func TestEachRequestIsCountedUnderItsOwnLabels(t *testing.T) {
	m := NewMetrics(prometheus.NewRegistry())
	allowed := Entry{Protocol: protocolHTTP1, Method: "GET", Verdict: VerdictAllowed, Status: 200}
	denied, overHTTP2 := allowed, allowed
	denied.Verdict, overHTTP2.Protocol = VerdictDenied, protocolHTTP2
	for _, e := range []Entry{allowed, allowed, denied, allowed, overHTTP2} {
		m.Observe(&e)
	}
	for verdict, want := range map[string]float64{VerdictAllowed: 4, VerdictDenied: 1} {
		if got := testutil.ToFloat64(m.requests.WithLabelValues(verdict, "GET", "2xx")); got != want {
			t.Errorf("%s: %v, want %v", verdict, got, want)
		}
	}
	if got := testutil.CollectAndCount(m.latency); got != 2 {
		t.Errorf("durations of %d protocols, want 2", got)
	}
}
