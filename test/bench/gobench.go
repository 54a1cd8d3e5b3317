package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// goBenchmark is a Go benchmark of the main module.
type goBenchmark struct {
	pkg, name string
	times     int      // its b.N
	flags     []string // for the test binary
}

var resultLine = regexp.MustCompile(`^Benchmark(\S+?)(?:-\d+)?\s+\d+((?:\s+\S+ \S+)+)\s*$`)

// measure runs the benchmark count times. Its units become metrics, and the names of its parts rows, without "Benchmark".
func (g goBenchmark) measure(ctx context.Context, p *plan, count int, out sink) error {
	args := []string{
		"test", g.pkg, "-vet=off", "-timeout=0", "-run=^$", "-bench=^Benchmark" + g.name,
		fmt.Sprintf("-benchtime=%dx", g.times), fmt.Sprint("-count=", count),
	}
	cmd := exec.CommandContext(ctx, "go", append(args, g.flags...)...)
	cmd.Env = append(os.Environ(), "VARVE_TEST_BINARY="+p.varve)
	text, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", g.name, err, text)
	}
	found := false
	for line := range strings.Lines(string(text)) {
		m := resultLine.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		for pair := range slices.Chunk(strings.Fields(m[2]), 2) {
			value, err := strconv.ParseFloat(pair[0], 64)
			if err != nil {
				return fmt.Errorf("%s: %w", g.name, err)
			}
			out.add(pair[1], "figure", m[1], value)
			found = true
		}
	}
	if !found {
		return fmt.Errorf("%s: no figures in:\n%s", g.name, text)
	}
	return nil
}

// goSection returns what measures some benchmarks, once each.
func goSection(benchmarks func(*plan) []goBenchmark) func(context.Context, *plan, sink) error {
	return func(ctx context.Context, p *plan, out sink) error {
		for _, g := range benchmarks(p) {
			if err := g.measure(ctx, p, 1, out); err != nil {
				return err
			}
		}
		return nil
	}
}

// forwardedBenchmarks opens as many connections as come in three minutes at 10,000 a second.
func forwardedBenchmarks(p *plan) []goBenchmark {
	return []goBenchmark{{"./bpf", "Forwarded$", p.size(1_800_000, 1000), nil}}
}

func followerBenchmarks(p *plan) []goBenchmark {
	return []goBenchmark{
		{"./cluster/stream", "ManyFollowers$", p.size(1500, 50), nil},
		{"./cluster/stream", "NewcomerUnderLoad$", p.size(p.replay/5, 2000), nil},
	}
}

func meshBenchmarks(p *plan) []goBenchmark {
	return []goBenchmark{
		{"./test/mesh", "OneBackendOfMany$", p.size(200, 4), nil},
		{"./test/mesh", "ManyClusters$", 1, []string{fmt.Sprint("-simulated=", p.size(20, 1))}},
	}
}

func backendBenchmarks(p *plan) []goBenchmark {
	return []goBenchmark{
		{"./dataplane", "Services$/with_10_backends", 1, nil},
		{"./dataplane", "Services$/one_backend", p.size(200, 4), nil},
	}
}
