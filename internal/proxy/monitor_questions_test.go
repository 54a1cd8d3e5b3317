//go:build linux

package proxy

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/projections"
)

func answeredLine(client string, port int, name string) []byte {
	return fmt.Appendf(nil,
		`{"time":"2026-03-01T03:00:00.5Z","endpoint":"default/web","client":"%s:%d","server":"192.0.2.53:53","protocol":"udp",`+
			`"name":%q,"type":1,"verdict":"allowed","row":7,"rule":"*","rcode":0,"addresses":["192.0.2.1","192.0.2.2"],"ttl_seconds":[%[2]d,5],`+
			`"upstream_ns":%[2]d,"total_ns":100}`+"\n", client, port, name)
}

func countedQuestions(count func(*flows.ExplainedEvent, flows.Flow)) *questions {
	view := fsm.New("default").View()
	x := NewMonitor(MonitorConfig{InForce: func() (fsm.View, *projections.Tables) { return view, nil }})
	x.CountWith(count)
	return newQuestions(x)
}

// Questions that differ only in port, TTL and duration are one flow. Broken lines are left out.
func TestEqualQuestionsAreAddedUp(t *testing.T) {
	t.Parallel()
	got := map[string]string{}
	q := countedQuestions(func(e *flows.ExplainedEvent, f flows.Flow) {
		got[f.Request.Host] = fmt.Sprint(f.Count, " ", f.Verdict, " ", f.Request.RCodeName(), " ", e.Request.Addresses, " ", f.LatencyNS)
	})
	for port := range 3 {
		q.read(answeredLine("10.0.0.1", 1000+port, "a.example."))
	}
	q.read(answeredLine("[fd00::1]", 1, `x,"total_ns":.`))
	q.read([]byte(`{"time":"2026-03-01T03:00:00Z","endpoint":"default/web","client":"10.0.0.1:1","server":"192.0.2.53:53","protocol":"tcp",` +
		`"name":"b.example.","type":1,"verdict":"denied","rcode":5,"total_ns":9}` + "\n"))
	whole := answeredLine("10.0.0.1", 1, "cut.example.")
	for end := range len(whole) - 2 {
		q.read(whole[:end])
	}
	q.flush()
	want := map[string]string{
		"a.example": "3 FORWARDED NOERROR 2 300", `x,"total_ns":`: "1 FORWARDED NOERROR 2 100", "b.example": "1 DROPPED REFUSED 0 9",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// A client that asks for random names leaves room for the others.
func TestRandomNamesLeaveRoom(t *testing.T) {
	t.Parallel()
	got := map[string]int{}
	q := countedQuestions(func(_ *flows.ExplainedEvent, f flows.Flow) { got[f.Src.String()]++ })
	for i := range maxTallies {
		q.read(answeredLine("10.0.0.1", 1, fmt.Sprintf("n%d.example.", i)))
	}
	q.read(answeredLine("10.0.0.2", 1, "a.example."))
	missed := q.missed
	q.flush()
	if got["10.0.0.1"] != maxTallies/2 || got["10.0.0.2"] != 1 || missed != maxTallies/2 {
		t.Errorf("counted %v, missed %d", got, missed)
	}
}

func BenchmarkQuestion(b *testing.B) {
	q, line := countedQuestions(func(*flows.ExplainedEvent, flows.Flow) {}), answeredLine("10.0.0.1", 40000, "api.example.com.")
	for b.Loop() {
		q.read(line)
	}
}
