package hubble

import (
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// maxCounters and maxHistograms limit the series of one metric. A histogram has 14 numbers.
	maxCounters   = 5000
	maxHistograms = 1000
	// overflowValue is the value of all labels of the one series that counts what is above the limit.
	overflowValue = "_overflow"
	// staleSweeps is how many sweeps a series of a full metric may stay unchanged.
	staleSweeps = 10
)

// metric is a counter or a histogram with a limited number of series. It is safe for concurrent use.
type metric struct {
	vec      *prometheus.MetricVec
	adder    func(values []string) func(float64) // makes a series
	limit    int
	overflow prometheus.Counter

	mu     sync.Mutex
	series map[string]*series
}

type series struct {
	labelValues
	add  func(float64)
	idle int // sweeps since the last change
}

// add adds v to a counter, or observes it in a histogram. It stands for a number of events.
func (m *metric) add(l labelValues, v float64, events uint64) {
	key := strings.Join(l.values, "\xff")
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.series[key]
	if s == nil && len(m.series) >= m.limit {
		m.overflow.Add(float64(events))
		m.adder(slices.Repeat([]string{overflowValue}, len(l.values)))(v)
		return
	}
	if s == nil {
		s = &series{labelValues: l, add: m.adder(l.values)}
		m.series[key] = s
	}
	s.owners, s.idle = l.owners, 0
	s.add(v)
}

// sweep deletes the series of what does not exist any more. They stay for one whole period after their last change, so
// that a scrape sees it. If the metric is full, sweep also deletes stale series.
func (m *metric) sweep(exists func(owner string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	full := len(m.series) >= m.limit
	for key, s := range m.series {
		s.idle++
		orphaned := s.idle > 1 && (!exists(s.owners[0]) || !exists(s.owners[1]))
		if orphaned || (full && s.idle > staleSweeps) {
			m.vec.DeleteLabelValues(s.values...)
			delete(m.series, key)
		}
	}
}
