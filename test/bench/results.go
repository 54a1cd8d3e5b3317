package main

import (
	"fmt"
	"slices"
)

// Results are the figures of one run, and the machine on which they were measured.
type Results struct {
	Machine Machine `json:"machine"`
	Binary  string  `json:"binary"`  // the SHA-256 of varve
	Started string  `json:"started"` // RFC 3339, UTC
	Seconds float64 `json:"seconds"` // that the run took
	// Plan names the plan, which had so many rounds, each of that length.
	Plan         string  `json:"plan"`
	Rounds       int     `json:"rounds"`
	RoundSeconds float64 `json:"round_seconds"`
	// Tried names the sections that have run. Failed has the errors of those that have no figures.
	Tried  []string          `json:"tried"`
	Failed map[string]string `json:"failed,omitempty"`
	Series []Series          `json:"series"`
	// Left is what could not be measured on this machine, and why.
	Left []string `json:"left,omitempty"`
}

// Series is one cell of a table: one metric of one subject, with a value from each round.
type Series struct {
	Section string    `json:"section"` // "append"
	Metric  string    `json:"metric"`  // "events/s"
	Case    string    `json:"case"`    // a column: "64 clients"
	Subject string    `json:"subject"` // a row: "etcd"
	Values  []float64 `json:"values"`  // by round
}

// counted returns a number with its noun: "1 client", "16 clients".
func counted(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// sink collects the figures of a section.
type sink struct {
	results *Results
	section string
	// compared are the section's comparisons. onlyCompared says that this round is only for them.
	compared     []comparison
	onlyCompared bool
}

// spares reports whether this round may leave out a row. An empty metric or column stands for all.
func (s sink) spares(row cell) bool {
	matches := func(a, b string) bool { return a == "" || b == "" || a == b }
	return s.onlyCompared && !slices.ContainsFunc(s.compared, func(c comparison) bool {
		return (c.subject == row.subject || c.peer == row.subject) && matches(c.metric, row.metric) && matches(c.column, row.column)
	})
}

// forget removes what a section has left.
func (r *Results) forget(section string) {
	delete(r.Failed, section)
	r.Tried = slices.DeleteFunc(r.Tried, func(name string) bool { return name == section })
	r.Series = slices.DeleteFunc(r.Series, func(s Series) bool { return s.Section == section })
}

func (s sink) add(metric, column, subject string, value float64) {
	for i := range s.results.Series {
		have := &s.results.Series[i]
		if have.Section == s.section && have.Metric == metric && have.Case == column && have.Subject == subject {
			have.Values = append(have.Values, value)
			return
		}
	}
	s.results.Series = append(s.results.Series, Series{s.section, metric, column, subject, []float64{value}})
}

func (s sink) leave(reason string) {
	if !slices.Contains(s.results.Left, reason) {
		s.results.Left = append(s.results.Left, reason)
	}
}

// find returns a figure, or nil. An empty column is the last one of that row.
func (r *Results) find(section, metric, column, subject string) *Series {
	for i := range slices.Backward(r.Series) {
		s := &r.Series[i]
		if s.Section == section && s.Metric == metric && (column == "" || s.Case == column) && s.Subject == subject {
			return s
		}
	}
	return nil
}

// metrics returns the metrics of a section, in the order in which they were measured.
func (r *Results) metrics(section string) (names []string) {
	for _, s := range r.Series {
		if s.Section == section && !slices.Contains(names, s.Metric) {
			names = append(names, s.Metric)
		}
	}
	return names
}

// cases returns the columns and rows of a metric's table, in the order in which they were measured.
func (r *Results) cases(section, metric string) (cases, subjects []string) {
	for _, s := range r.Series {
		if s.Section != section || s.Metric != metric {
			continue
		}
		if !slices.Contains(cases, s.Case) {
			cases = append(cases, s.Case)
		}
		if !slices.Contains(subjects, s.Subject) {
			subjects = append(subjects, s.Subject)
		}
	}
	return cases, subjects
}

// sharedRounds returns a metric's table with only the rounds that all rows of a column have. A machine's speed changes,
// so medians of different rounds cannot be compared.
func (r *Results) sharedRounds(section, metric string) *Results {
	table := slices.DeleteFunc(slices.Clone(r.Series), func(s Series) bool { return s.Section != section || s.Metric != metric })
	for i := range table {
		for _, other := range table {
			if s := &table[i]; other.Case == s.Case {
				s.Values = s.Values[:min(len(s.Values), len(other.Values))]
			}
		}
	}
	return &Results{Series: table}
}

func median(v []float64) float64 { return quantile(v, 0.5) }

// quantile returns a quantile of v, and 0 if v is empty. It does not change v.
func quantile(v []float64, q float64) float64 {
	if len(v) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(v))
	at := q * float64(len(s)-1)
	low := int(at)
	if low+1 == len(s) {
		return s[low]
	}
	return s[low] + (at-float64(low))*(s[low+1]-s[low])
}

// ratios returns a/b for each round. So a disturbance that slows down a whole round, such as a busy disk, does not
// change them.
func ratios(a, b *Series) (each []float64) {
	for i := range min(len(a.Values), len(b.Values)) {
		if b.Values[i] != 0 {
			each = append(each, a.Values[i]/b.Values[i])
		}
	}
	return each
}
