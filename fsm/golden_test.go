package fsm

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const goldenDir = "testdata/golden/"

// goldenLogs are in testdata. Each has the events of the previous one and some more. To add
// one, add its name here, write its events in laterEvents, and run the tests with -update.
var goldenLogs = []string{"v1", "v2", "v3", "v4", "v5", "v6", "v7", "v8", "v9", "v10", "v11", "v12", "v13", "v14", "v15"}

var updateGolden = flag.Bool("update", false, "write the last golden log again; only for one that no release has")

// laterEvents returns the events that v15 has and v14 has not: the upgrade of all nodes, and its finish.
func laterEvents(v View) (events []*eventpb.Event) {
	for n := range v.Nodes() {
		if !n.Left {
			e := joinServer(n.Name, n.ServerID, true, nil)
			e.GetNodeJoined().Version = "v2"
			events = append(events, e)
		}
	}
	return append(events, finishAt("v2", knownField))
}

// Old logs and snapshots must always give the same state. If this test needs other files,
// the change breaks every existing log.
func TestGoldenReplay(t *testing.T) {
	if *updateGolden {
		updateLast(t)
	}
	var before [][]byte
	for _, name := range goldenLogs {
		events, _, err := log.DecodeBatch(read(t, goldenDir+name+".batch"))
		if err != nil {
			t.Fatal(err)
		}
		if len(events) <= len(before) || !slices.EqualFunc(events[:len(before)], before, bytes.Equal) {
			t.Errorf("%s: does not begin with the events of the previous log", name)
		}
		before = events
		s := New(testCluster)
		for _, e := range events {
			if _, _, err := s.Apply(e); err != nil {
				t.Fatal(err)
			}
		}
		want := read(t, goldenDir+name+".txt")
		if got := summary(s.View()); !bytes.Equal(got, want) {
			t.Errorf("%s: replayed:\n%swant:\n%s", name, got, want)
		}
		restored := restore(t, read(t, goldenDir+name+".snapshot"))
		if got := summary(restored.View()); !bytes.Equal(got, want) {
			t.Errorf("%s: restored:\n%swant:\n%s", name, got, want)
		}
		sameViews(t, name+" restored", restored.View(), s.View())
	}
}

// updateLast writes the last golden log: the previous one and laterEvents.
func updateLast(t *testing.T) {
	t.Helper()
	events, _, err := log.DecodeBatch(read(t, goldenDir+goldenLogs[len(goldenLogs)-2]+".batch"))
	if err != nil {
		t.Fatal(err)
	}
	f := newFold(t)
	for _, e := range events {
		if _, _, err := f.Apply(e); err != nil {
			t.Fatal(err)
		}
	}
	for _, e := range laterEvents(f.View()) {
		f.do(e)
	}
	for _, r := range f.records {
		events = append(events, r.Event)
	}
	last := goldenDir + goldenLogs[len(goldenLogs)-1]
	write(t, last+".batch", log.EncodeBatch(events))
	write(t, last+".snapshot", snapshot(t, f.View()))
	write(t, last+".txt", summary(f.View()))
}

func summary(v View) []byte {
	return fmt.Appendf(nil, "revision %d\nchain %s\ndigest %s\n", v.Revision(), v.Chain(), v.Digest())
}

func read(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func write(t *testing.T, name string, b []byte) {
	t.Helper()
	if err := os.WriteFile(name, b, 0o644); err != nil {
		t.Fatal(err)
	}
}
