package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/varve-net/varve/internal/sqltable"
)

func tableRows[T any](w *testCluster, dir, table string) (rows []T) {
	paths, err := filepath.Glob(filepath.Join(dir, table, "cluster=*", "day=*", "*.parquet"))
	w.Must(err)
	for _, path := range paths {
		more, err := parquet.ReadFile[T](path)
		w.Must(err)
		rows = append(rows, more...)
	}
	return rows
}

// tablesHave returns an error unless the tables have each revision once, and so many connections from web to db.
// Only the first one is between two nodes, and has two recorded ends.
func (w *testCluster) tablesHave(dir string, want int64) error {
	events := tableRows[sqltable.Event](w, dir, "events")
	seen := map[int64]bool{}
	for _, e := range events {
		if seen[e.Revision] || e.Revision > int64(len(events)) {
			return fmt.Errorf("revision %d is there twice, or an earlier one is missing", e.Revision)
		}
		seen[e.Revision] = true
	}
	var connections, ends int64
	for _, f := range tableRows[sqltable.Flow](w, dir, "flows") {
		if f.SrcWorkload == "web" && f.DstWorkload == "db" && f.Port == 80 {
			connections += f.Connections
			ends += f.Count
		}
	}
	if connections != want || ends != want+1 || len(events) == 0 {
		return fmt.Errorf("%d events, and %d connections with %d ends; want %d connections", len(events), connections, ends, want)
	}
	return nil
}

// The client's node leads, stops, and is removed. Exports and the archive count each connection once.
func TestTablesOfACluster(t *testing.T) {
	t.Parallel()
	archive, exported := t.TempDir(), t.TempDir()
	flags := []string{"--archive", archive, "--archive-interval=100ms", "--archive-parquet"}
	w := newTestCluster(t)
	n1 := w.machine("n1")
	w.Start(n1, flags...)
	n2, n3 := w.join("n2", flags...), w.join("n3", flags...)
	w.voters(3)
	web, db, local := w.run(n1, "web-0"), w.run(n2, "db-0"), w.run(n2, "web-1")
	w.apply(n1, "in-force-everywhere")
	export := []string{"log", "export", "--format=parquet", "--force", "-f", exported}
	connect := func(from *container, total int64) {
		w.Must(from.ExchangeTCP(netip.AddrPortFrom(db.addrs[0], 80), time.Minute))
		w.Eventually("the archive's tables", func(context.Context) error {
			return w.tablesHave(filepath.Join(archive, "varve-tables-1"), total)
		})
	}
	connect(web, 1)
	w.PrintsMatch(n3, "varve-tables-1 has the events up to revision", "status", "-o", "wide")
	w.Varve(n3, export...)
	w.Must(w.tablesHave(exported, 1))

	n1.Agent.Stop()
	connect(local, 2)
	out, err := n3.Varve(t.Context(), export...)
	if text := fmt.Sprint(out, err); !strings.Contains(text, "exit status 4") || !strings.Contains(text, "node n1 does not answer") {
		t.Errorf("an export without n1: %s", text)
	}
	if rows := fmt.Sprint(tableRows[sqltable.Coverage](w, exported, "coverage")); !strings.Contains(rows, sqltable.Unanswered) {
		t.Errorf("the coverage hides that n1 is silent: %s", rows)
	}

	w.Varve(n2, "node", "remove", "n1")
	out, err = n3.Varve(t.Context(), export...)
	if text := fmt.Sprint(out, err); !strings.Contains(text, "Covers 3 nodes") || strings.Contains(text, "does not answer") {
		t.Errorf("an export after n1 was removed: %s", text)
	}
	w.Must(w.tablesHave(exported, 2))
}
