//go:build linux

package proxy

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/proxy/l7"
	"github.com/varve-net/varve/projections"
)

// Requests of one connection share their explanation, but not their own fields, and only while the state stays.
func TestRequestsOfOneConnection(t *testing.T) {
	t.Parallel()
	view, tables := fsm.New("default").View(), (*projections.Tables)(nil)
	r := requests{MonitorEvents: NewMonitor(MonitorConfig{InForce: func() (fsm.View, *projections.Tables) { return view, tables }})}
	var events []*flows.ExplainedEvent
	r.CountWith(func(e *flows.ExplainedEvent, _ flows.Flow) { events = append(events, e) })
	ask := func(client, path, verdict string) {
		r.request(&l7.Entry{Time: time.Unix(0, int64(len(events))), Client: client, Server: "10.0.0.2:80", Path: path, Verdict: verdict})
	}
	ask("10.0.0.1:1000", "/a", l7.VerdictAllowed)
	ask("10.0.0.1:1000", "/b", l7.VerdictAllowed)
	ask("10.0.0.1:1000", "/c", l7.VerdictDenied)
	ask("10.0.0.1:1001", "/d", l7.VerdictAllowed)
	ask("no address", "/e", l7.VerdictAllowed)
	tables = new(projections.Tables)
	ask("10.0.0.1:1000", "/f", l7.VerdictAllowed)
	var got []string
	for _, e := range events {
		f, _ := e.Flow()
		got = append(got, fmt.Sprint(e.TimeNS, " ", e.SrcPort, " ", e.Request.Path, " ", f.Verdict, " ", e.Tables == tables))
	}
	want := []string{
		"0 1000 /a FORWARDED false", "1 1000 /b FORWARDED false",
		"2 1000 /c DROPPED false", "3 1001 /d FORWARDED false", "4 1000 /f FORWARDED true",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
