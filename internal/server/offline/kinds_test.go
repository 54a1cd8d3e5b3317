package offline_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

func serveEveryKind(t *testing.T) (*api.Client, *genhistory.History) {
	t.Helper()
	made, err := genhistory.EveryKind(1, 600)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	h, err := history.Open(filepath.Join(dir, "log", "history"), 0, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Append(made.Records); err != nil {
		t.Fatal(err)
	}
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "flows"), 0o700); err != nil {
		t.Fatal(err)
	}
	return serve(t, dir), made
}

func TestAtAndDiffHaveEveryTable(t *testing.T) {
	c, h := serveEveryKind(t)
	for _, table := range fsm.ObjectTables() {
		at := slices.IndexFunc(h.Views, func(v fsm.View) bool { own, _ := table.Count(v); return own > 0 })
		own, remote := table.Count(h.Views[at])

		state, err := c.Audit.At(t.Context(), connect.NewRequest(&varvev1.AuditAtRequest{At: fmt.Sprint(at)}))
		if err != nil {
			t.Fatal(err)
		}
		r := state.Msg
		got := r.State[slices.IndexFunc(r.State, func(s *varvev1.AuditStateTable) bool { return s.Kind == table.Kind })]
		inField := map[string]int{
			"namespace": len(r.Namespaces), "node": len(r.Nodes), "identity": len(r.Identities),
			"endpoint": len(r.Endpoints), "policy": len(r.Policies), "name": len(r.Names),
		}
		if int(got.Count) != own || len(got.Rows)+inField[table.Kind] != own+remote {
			t.Errorf("at %d: %v, want %d and %d %s", at, got, own, remote, table.Name)
		}

		for _, kinds := range [][]string{nil, {table.Kind}} {
			stream, err := c.Audit.Diff(t.Context(), connect.NewRequest(&varvev1.AuditDiffRequest{
				From: fmt.Sprint(at - 1), To: fmt.Sprint(at), Parts: []string{"state"}, Kinds: kinds,
			}))
			if err != nil {
				t.Fatal(err)
			}
			var shown []string
			for stream.Receive() {
				if count := stream.Msg().GetCount(); count != nil {
					shown = append(shown, count.Kind)
				}
			}
			ignoresFilter := kinds != nil && len(shown) != 1
			if !slices.Contains(shown, table.Kind) || ignoresFilter || stream.Err() != nil {
				t.Errorf("diff of revision %d, kinds %v: shows %v, want %s: %v", at, kinds, shown, table.Kind, stream.Err())
			}
		}
	}
}

func TestTimelineHasEveryKind(t *testing.T) {
	c, h := serveEveryKind(t)
	stamp := func(r log.Record) string { return time.Unix(0, r.TimeNS).UTC().Format(time.RFC3339) }
	resp, err := c.Traffic.Timeline(t.Context(), connect.NewRequest(&varvev1.TimelineRequest{
		Since: stamp(h.Records[0]), Until: stamp(h.Records[len(h.Records)-1]),
	}))
	if err != nil {
		t.Fatal(err)
	}
	shown, applied := map[string]int{}, map[string]int{}
	for i, e := range resp.Msg.Changes {
		shown[e.Kind]++
		outOfOrder := i > 0 && e.Revision <= resp.Msg.Changes[i-1].Revision
		if e.Owner == "" || e.Text == "" || outOfOrder {
			t.Errorf("changes[%d]: %v", i, e)
		}
	}
	total := 0
	for _, r := range h.Records[1:] {
		if kind := log.PeekKind(r.Event); r.Outcome == log.OutcomeApplied && kind != log.KindSessionOpened {
			applied[kind.String()]++
			total++
		}
	}
	for kind := range applied {
		if shown[kind] == 0 {
			t.Errorf("no %s is on the timeline", kind)
		}
	}
	omitted := int(resp.Msg.ChangesOmitted)
	if shown["policy-set"] != applied["policy-set"] || omitted == 0 || len(resp.Msg.Changes)+omitted != total {
		t.Errorf("shown %v, omitted %d; applied %v", shown, omitted, applied)
	}
}
