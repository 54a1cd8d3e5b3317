package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/fsm"
)

// Series describes a metric, as the manual shows it.
type Series struct {
	Name   string // with varve_
	Type   string // "counter", "gauge" or "histogram"
	Help   string
	Labels []string

	desc *prometheus.Desc
}

func newSeries(kind, name, help string, labels []string) *Series {
	name = prometheus.BuildFQName(namespace, "", name)
	return &Series{Name: name, Type: kind, Help: help, Labels: labels, desc: prometheus.NewDesc(name, help, labels, nil)}
}

// Gauge describes a gauge that is read at each scrape.
func Gauge(name, help string, labels ...string) *Series {
	return newSeries("gauge", name, help, labels)
}

// Counter describes a counter that is read at each scrape.
func Counter(name, help string, labels ...string) *Series {
	return newSeries("counter", name, help, labels)
}

// Declare adds series that are read at each scrape. Call it before [Metrics.Ready].
func (m *Metrics) Declare(series ...*Series) { m.declared = append(m.declared, series...) }

// Declared returns all series, except those that were added through [Metrics.Registry].
func (m *Metrics) Declared() []*Series { return m.declared }

// Registry lets a feature add metrics whose names and labels depend on its settings.
func (m *Metrics) Registry() *prometheus.Registry { return m.registry }

func (m *Metrics) register[C prometheus.Collector](c C, s *Series) C {
	m.registry.MustRegister(c)
	m.Declare(s)
	return c
}

// Counters adds counters that are increased when something happens.
func (m *Metrics) Counters(name, help string, labels ...string) *prometheus.CounterVec {
	s := Counter(name, help, labels...)
	return m.register(prometheus.NewCounterVec(prometheus.CounterOpts{Name: s.Name, Help: help}, labels), s)
}

// Gauges adds gauges that are set when something happens.
func (m *Metrics) Gauges(name, help string, labels ...string) *prometheus.GaugeVec {
	s := Gauge(name, help, labels...)
	return m.register(prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: s.Name, Help: help}, labels), s)
}

// Histograms adds histograms with count buckets. first is the upper bound of the first bucket, in seconds. Each next
// bound is twice as high.
func (m *Metrics) Histograms(name, help string, first float64, count int, labels ...string) *prometheus.HistogramVec {
	s := newSeries("histogram", name, help, labels)
	options := prometheus.HistogramOpts{Name: s.Name, Help: help, Buckets: prometheus.ExponentialBuckets(first, 2, count)}
	return m.register(prometheus.NewHistogramVec(options, labels), s)
}

// Scrape takes the values of one scrape.
type Scrape struct {
	View fsm.View
	// Set gives the value of a series.
	Set func(s *Series, value float64, labels ...string)
}

// SetBool gives a series the value 1 or 0.
func (s Scrape) SetBool(series *Series, value bool, labels ...string) {
	s.Set(series, map[bool]float64{true: 1}[value], labels...)
}

// sendTo returns a [Scrape.Set] that sends to a collector's channel.
func sendTo(ch chan<- prometheus.Metric) func(*Series, float64, ...string) {
	return func(s *Series, value float64, labels ...string) {
		kind := prometheus.GaugeValue
		if s.Type == "counter" {
			kind = prometheus.CounterValue
		}
		ch <- prometheus.MustNewConstMetric(s.desc, kind, value, labels...)
	}
}
