package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// complete returns results that have every figure of the page: 2 for varve, 1 for a peer.
func complete() *Results {
	r := &Results{Failed: map[string]string{}}
	for _, s := range sections {
		r.Tried = append(r.Tried, s.name)
		out := sink{results: r, section: s.name}
		for _, c := range slices.Repeat(s.comparisons, headlineRounds) {
			out.add(c.metric, c.column, c.subject, 2)
			out.add(c.metric, c.column, c.peer, 1)
		}
		for _, f := range s.figures {
			out.add(f.metric, f.column, f.subject, 2)
		}
	}
	return r
}

func reportOf(t *testing.T, r *Results) (string, error) {
	t.Helper()
	docs := t.TempDir()
	page, err := os.ReadFile("../../docs/benchmarks.md")
	err = errors.Join(err, os.Mkdir(filepath.Join(docs, "img"), 0o700), os.WriteFile(filepath.Join(docs, "benchmarks.md"), page, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	err = writeReport(docs, r)
	page, _ = os.ReadFile(filepath.Join(docs, "benchmarks.md"))
	return string(page), err
}

func TestAFailedSectionCostsOnlyItsFigures(t *testing.T) {
	r := complete()
	r.Failed["http"] = "no haproxy"
	r.Series = slices.DeleteFunc(r.Series, func(s Series) bool { return s.Section == "http" })
	page, err := reportOf(t, r)
	for _, want := range []string{
		"| 64 connections: requests/s | not measured |", "The section `http` has failed",
		"| 256 clients | 2.00 | etcd | 1.00 | **2.00** | 2.00 to 2.00 | ahead |", "2.00 | behind |",
	} {
		if err != nil || !strings.Contains(page, want) {
			t.Errorf("the page lacks %q: %v", want, err)
		}
	}
}

func TestAPartOfARunReplacesOnlyItsFigures(t *testing.T) {
	before, _ := os.ReadFile("../../docs/benchmarks.md")
	if page, err := reportOf(t, new(Results)); err != nil || page != string(before) {
		t.Fatalf("a run without sections has changed the page: %v", err)
	}
	r := complete()
	r.Tried, r.Started = []string{"append"}, "a Monday"
	page, err := reportOf(t, r)
	if err != nil || strings.Count(page, "which began a Monday") != 1 {
		t.Errorf("the page does not name the run once: %v", err)
	}
	if got := strings.Count(page, "| 2.00 to 2.00 |"); got != 2 || strings.Count(page, "\n") > strings.Count(string(before), "\n")+2 {
		t.Errorf("%d ratios are new, want the 2 of that section in their places:\n%s", got, page)
	}
}

func TestVerdicts(t *testing.T) {
	for _, tt := range []struct {
		want   string
		ratios []float64
	}{
		{"unclear", []float64{0.9, 5.41, 7}},
		{"unclear", []float64{2, 2, 2, 2, 2}},
		{"ahead", []float64{2, 2, 2, 2, 2, 2}},
		{"ahead", []float64{0.5, 2, 2, 2, 2, 2, 2, 2, 2, 2}},
		{"unclear", []float64{0.5, 0.5, 2, 2, 2, 2, 2, 2, 2, 2}},
		{"behind", []float64{0.98, 0.98, 0.98, 0.98, 0.98, 0.98, 0.98, 0.98, 0.98, 3}},
		{"even", []float64{0.5, 0.96, 1, 1, 1, 1, 1, 1, 1.04, 3}},
	} {
		if got := (comparison{better: more}).verdict(tt.ratios); got != tt.want {
			t.Errorf("%v: %s, want %s", tt.ratios, got, tt.want)
		}
	}
}

func TestTheWarmUpLeavesNoFigure(t *testing.T) {
	r := new(Results)
	for round, out := range (&plan{rounds: 2, progress: io.Discard}).eachRound(sink{results: r, section: "s"}) {
		out.add("m", "c", "varve", float64(round))
	}
	if got := r.find("s", "m", "c", "varve").Values; !slices.Equal(got, []float64{1, 2}) {
		t.Errorf("figures of the rounds %v", got)
	}
}

func TestLaterRoundsAreOnlyForComparisons(t *testing.T) {
	r := new(Results)
	all := sink{results: r, section: "s", compared: []comparison{{cell: cell{"m", "", "varve"}, peer: "peer"}}}
	want := map[cell]int{{"m", "c", "varve"}: 10, {"m", "c", "peer"}: 10, {"m", "c", "other"}: 3, {"n", "c", "varve"}: 3}
	for _, out := range (&plan{rounds: 10, progress: io.Discard}).eachRound(all) {
		for row := range want {
			if !out.spares(row) {
				out.add(row.metric, row.column, row.subject, 1)
			}
		}
	}
	for row, rounds := range want {
		if got := len(row.find(r, "s").Values); got != rounds {
			t.Errorf("%v has %d rounds, want %d", row, got, rounds)
		}
	}
}

func TestPlotComparesTheSameRounds(t *testing.T) {
	r := &Results{Series: []Series{
		{"s", "m", "c", "varve", []float64{100, 100, 900, 900, 900}}, // the machine gets faster
		{"s", "m", "c", "peer", []float64{200, 200}},
		{"s", "m", "alone", "varve", []float64{100, 100, 700, 700, 700}},
	}}
	svg := plot(r, section{name: "s"}, table{metric: "m"})
	for _, want := range []string{">100<", ">200<", ">700<"} {
		if !strings.Contains(svg, want) {
			t.Errorf("no bar has %s:\n%s", want, svg)
		}
	}
	if got := len(r.Series[0].Values); got != 5 {
		t.Errorf("the results have %d rounds afterwards, want 5", got)
	}
}
