package main

import (
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// BenchmarkOutages asks about an hour of 300 workloads. The limit is to read their flows once.
func BenchmarkOutages(b *testing.B) {
	dir := b.TempDir()
	if err := (shape{namespaces: 15, size: 20, lines: 3000, span: time.Hour, every: 20 * time.Second, busy: true}).write(dir); err != nil {
		b.Fatal(err)
	}
	c := clientOf(b, dir)
	for _, tt := range []struct {
		name, namespace string
		leastLinks      int
	}{{"limit", "elsewhere", 0}, {"few", "team-03", 2}, {"many", "", 150}} {
		b.Run(tt.name, func(b *testing.B) {
			for b.Loop() {
				resp, err := c.Outages.List(b.Context(), connect.NewRequest(&varvev1.ListOutagesRequest{Namespace: tt.namespace}))
				if err != nil {
					b.Fatal(err)
				}
				links := 0
				for _, o := range resp.Msg.Outages {
					links += len(o.Links)
				}
				if links < tt.leastLinks {
					b.Fatal(resp.Msg)
				}
			}
		})
	}
}
