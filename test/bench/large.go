package main

import (
	"context"
	"fmt"
)

const largeMetric = "a worker"

var largeSection = section{name: "large", run: runLarge, tables: []table{{metric: largeMetric, title: largeMetric}}}

// largeRows are the units of BenchmarkLargeCluster that the page shows.
var largeRows = []struct{ unit, what string }{
	{"s/join", "from joining until all is in force, s"},
	{"s/start", "from a restart, s"},
	{"MiB/highest", "highest resident memory of the agent, MiB"},
	{"MiB/maps", "its BPF maps, MiB"},
	{"%cpu-idle", "idle, % of a core"},
	{"us/pod", "a pod comes or goes elsewhere, µs of processor time"},
	{"pods/s", "such events a second that it puts in force, of 10,000 offered"},
}

// runLarge measures a worker in clusters of several sizes.
func runLarge(ctx context.Context, p *plan, out sink) error {
	most := p.size(5000, 100)
	for _, nodes := range []int{most / 50, most / 5, most} {
		own := sink{results: new(Results)}
		flags := []string{fmt.Sprint("-large.nodes=", nodes), fmt.Sprintf("-large.idle=%ds", p.size(60, 1))}
		if err := (goBenchmark{"./test/cluster", "LargeCluster$", 1, flags}).measure(ctx, p, 1, own); err != nil {
			return err
		}
		for _, row := range largeRows {
			series := own.results.find("", row.unit, "", "LargeCluster")
			if series == nil {
				return fmt.Errorf("the benchmark has no figure %s", row.unit)
			}
			out.add(largeMetric, counted(nodes, "node"), row.what, series.Values[0])
		}
	}
	return nil
}
