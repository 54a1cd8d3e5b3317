package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
)

// section is one group of measurements, and what docs/benchmarks.md shows of it. `make bench` prints all its figures.
type section struct {
	name string
	run  func(context.Context, *plan, sink) error
	// reference is the row with which the others are compared in plots and on the terminal; empty: none.
	reference string
	// comparisons are rows of the page's first table.
	comparisons []comparison
	// figures, tables and plots stand with the section's method.
	figures []figure
	tables  []table
	plots   []table
}

// cell names a [Series] of a section. An empty column is the last one, which is the largest size.
type cell struct{ metric, column, subject string }

func (c cell) find(r *Results, section string) *Series {
	return r.find(section, c.metric, c.column, c.subject)
}

// better says whether more or less of a figure is better.
type better bool

const more, less better = true, false

// comparison is a figure of varve beside that of another row in the same column.
type comparison struct {
	work string // with its unit
	cell
	peer   string // the other row
	better better
}

func (c comparison) find(r *Results, section string) (own, peer *Series) {
	return c.cell.find(r, section), cell{c.metric, c.column, c.peer}.find(r, section)
}

// likelyRange returns two of the rounds' ratios. The true median is between them with a probability of at least 95%,
// whatever the distribution is. With fewer than six rounds no two are enough: then ok is false.
func likelyRange(ratios []float64) (low, high float64, ok bool) {
	sorted, n := slices.Sorted(slices.Values(ratios)), len(ratios)
	// tail is the probability that at most k rounds are below the median.
	exactly := math.Pow(0.5, float64(n))
	for k, tail := 0, exactly; tail <= 0.025; k++ {
		low, high, ok = sorted[k], sorted[n-1-k], true
		exactly *= float64(n-k) / float64(k+1)
		tail += exactly
	}
	if !ok {
		return quantile(ratios, 0), quantile(ratios, 1), false
	}
	return low, high, true
}

// evenWithin is how far from 1 the range of a ratio may reach if varve and its peer count as even.
const evenWithin = 0.05

// verdict says whether varve is ahead, behind or even, as far as the rounds show it.
func (c comparison) verdict(ratios []float64) string {
	low, high, ok := likelyRange(ratios)
	switch differ := low > 1 || high < 1; {
	case ok && differ && better(low > 1) == c.better:
		return "ahead"
	case ok && differ:
		return "behind"
	case ok && low >= 1-evenWithin && high <= 1+evenWithin:
		return "even"
	}
	return "unclear"
}

// figure is a number without a peer.
type figure struct {
	what string // with its unit
	cell
}

// table is all cells of a metric.
type table struct {
	metric, title string
	file          string // of a plot
}

// checkRows returns an error if the page names a figure that the section has not measured.
func (s section) checkRows(r *Results) (err error) {
	need := func(found bool, what string) {
		if !found {
			err = errors.Join(err, fmt.Errorf("the page has %q, which was not measured; correct its entry in sections.go", what))
		}
	}
	for _, c := range s.comparisons {
		own, peer := c.find(r, s.name)
		need(own != nil && peer != nil, c.work)
	}
	for _, f := range s.figures {
		need(f.find(r, s.name) != nil, f.what)
	}
	for _, t := range slices.Concat(s.tables, s.plots) {
		need(slices.Contains(r.metrics(s.name), t.metric), t.title)
	}
	return err
}
