package reconcile

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/projections"
)

// drifting is a dataplane in which every check finds a change.
type drifting struct {
	rows []datapath.Difference
}

func (d *drifting) SuspectInterfaces(context.Context, []datapath.Bound) ([]string, error) {
	return nil, nil
}

func (d *drifting) CheckRows(context.Context, *projections.Tables) ([]datapath.Difference, error) {
	return d.rows, nil
}

func (d *drifting) Watch(ctx context.Context, _ func()) error { <-ctx.Done(); return nil }

// forwardingOff is a part that always finds a change.
type forwardingOff struct{}

func (forwardingOff) Repair(context.Context) ([]datapath.Drift, error) {
	return []datapath.Drift{{Kind: datapath.DriftSysctl, Object: "net.ipv4.ip_forward", What: "is 0, want 1"}}, nil
}

// resynced counts how often the tables are written again.
type resynced struct {
	endpoint.Tables
	resyncs int
	failing error
}

func (r *resynced) Resync(context.Context) error { r.resyncs++; return r.failing }

func TestDriftIsRepairedEachTimeAndLoggedOnce(t *testing.T) {
	tables := &resynced{}
	var out bytes.Buffer
	events := 0
	rows := map[string]int{}
	d := &DriftWatcher{
		Validated: func() {},
		Parts:     forwardingOff{},
		Kernel: &drifting{
			rows: []datapath.Difference{{Map: "policy", Kind: datapath.Missing, Key: "a row", Want: "deny"}},
		},
		Endpoints: endpoint.New(endpoint.Config{View: fsm.New("c").View, Tables: tables, MTU: endpoint.NewMTU(1500), Bindings: endpoint.NewBindings("n")}), Current: func() *projections.Tables { return nil },
		Publish:  func(datapath.Event) { events++ },
		Repaired: func(name string, n int) { rows[name] += n },
		Logger:   slog.New(slog.NewTextHandler(&out, nil)),
	}
	for range 3 {
		d.pass(t.Context(), true)
	}
	r := d.Report()
	if r.Found != 6 || r.Repaired != 6 || r.Kinds[datapath.DriftRow] != 3 || len(r.Open) != 0 || r.Last == nil || r.Checked.IsZero() {
		t.Errorf("report %+v", r)
	}
	if tables.resyncs != 3 || rows["policy"] != 3 || events != 6 {
		t.Errorf("%d resyncs, rows %v, %d events", tables.resyncs, rows, events)
	}
	if lines := strings.Count(out.String(), "\n"); lines != 2 {
		t.Errorf("%d lines, want one for each of two:\n%s", lines, &out)
	}
	tables.failing = errors.New("map is full")
	d.pass(t.Context(), true)
	if r := d.Report(); len(r.Open) != 1 || !errors.Is(r.Open[0].Err, tables.failing) || r.Repaired != 7 {
		t.Errorf("report %+v", r)
	}
	if !strings.Contains(out.String(), "could not be repaired") {
		t.Errorf("the log does not say that a repair failed:\n%s", &out)
	}
}
