package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

var weekSection = section{
	name: "week", run: runWeek,
	tables: []table{{metric: weekMetric}},
}

const (
	weekMetric = "a week of flows"
	// weekPolicy selects every pod. It cuts the nightly job, and the calls of one workload.
	weekPolicy = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: lockdown}, spec: {endpointSelector: {},
ingressDeny: [{fromEndpoints: [{matchLabels: {app: app10}}]}, {fromEntities: [all], toPorts: [{ports: [{port: "5432"}]}]}]}}`
)

// week is the state directory of a busy node. It has details from recent on, and summaries from began on.
type week struct {
	dir                string
	began, recent, end time.Time
	connections        uint64
	summaryBytes       int64
}

// runWeek replays the week of a busy node, and of one with ten times the connections.
func runWeek(ctx context.Context, p *plan, out sink) error {
	dir := filepath.Join(p.dir, "week")
	defer func() { _ = os.RemoveAll(dir) }()
	rates := []int{2000, 20_000}
	var weeks []*week
	for _, rate := range rates {
		w := &week{dir: filepath.Join(dir, fmt.Sprint(rate)), recent: time.Now().Truncate(time.Hour).Add(-2 * time.Hour)}
		w.began = w.recent.Add(-time.Duration(p.size(7*24-2, 2)) * time.Hour)
		w.end = w.recent.Add(time.Duration(p.size(120, 1)) * time.Minute)
		if err := w.make(ctx, rate); err != nil {
			return err
		}
		weeks = append(weeks, w)
	}
	for _, out := range p.eachRound(out) {
		for i, w := range weeks {
			if err := w.measure(ctx, p, fmt.Sprint(rates[i], " a second"), out); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *week) measure(ctx context.Context, p *plan, column string, out sink) error {
	_, idle, err := w.replay(ctx, p, w.end.Add(-weekStep))
	if err != nil {
		return err
	}
	r, took, err := w.replay(ctx, p, w.began)
	if err != nil {
		return err
	}
	nightly := slices.ContainsFunc(r.Groups, func(g *varvev1.AuditReplayGroup) bool {
		return strings.Contains(g.Port, fmt.Sprint(nightlyPort))
	})
	if r.Events != w.connections || !nightly || len(r.UndecidedGroups) > 0 {
		return fmt.Errorf("%d of %d connections; the nightly job is found: %v; undecided: %v",
			r.Events, w.connections, nightly, r.UndecidedGroups)
	}
	began := time.Now()
	store, err := w.open()
	if err != nil {
		return err
	}
	out.add(weekMetric, column, "opening the record, ms", time.Since(began).Seconds()*1000)
	out.add(weekMetric, column, "summaries, MiB", float64(w.summaryBytes)/(1<<20))
	out.add(weekMetric, column, "replay, processor time, s", took.processor.Seconds())
	out.add(weekMetric, column, "replay, added memory, MiB", float64(took.peakBytes-idle.peakBytes)/(1<<20))
	return store.Close()
}

func (w *week) replay(ctx context.Context, p *plan, since time.Time) (*varvev1.AuditReplayResponse, cost, error) {
	r := new(varvev1.AuditReplayResponse)
	took, err := p.answer(ctx, w.dir, r, "audit", "replay", filepath.Join(w.dir, "lockdown.yaml"), "--this-node",
		"--since", since.Format(time.RFC3339), "--until", w.end.Format(time.RFC3339))
	return r, took, err
}

// open opens the record with room for all details that the model writes.
func (w *week) open() (*flows.Store, error) {
	changed := func(_, _ log.Revision) bool { return true } // all flows have contexts
	return flows.Open(flows.Config{
		Dir:      filepath.Join(w.dir, "flows"),
		MaxBytes: 1 << 30,
		Changed:  changed,
		Logger:   slog.New(slog.DiscardHandler),
	})
}

func (w *week) make(ctx context.Context, rate int) error {
	m := &weekModel{dir: filepath.Join(w.dir, "flows"), rate: rate, now: w.began}
	if err := os.MkdirAll(m.dir, 0o700); err != nil {
		return err
	}
	if err := m.live(w.recent, w.end); err != nil {
		return err
	}
	w.connections = m.connections
	events := func(yield func([]byte, error) bool) {
		slices.Values(m.events)(func(e []byte) bool { return yield(e, nil) })
	}
	_, err := cluster.LoadOrCreateIdentity(w.dir, weekCluster, genhistory.Node(0))
	return errors.Join(err, w.sumUp(ctx), os.WriteFile(filepath.Join(w.dir, "lockdown.yaml"), []byte(weekPolicy), 0o600),
		inHistory(historyOf(w.dir), func(h *history.History) error {
			_, err := writeHistory(ctx, h, genhistory.Mix{Cluster: weekCluster, Events: len(m.events)}, events, nil)
			return err
		}))
}

// sumUp lets a store make the summaries, and deletes the old details.
func (w *week) sumUp(ctx context.Context) error {
	store, err := w.open()
	if err != nil {
		return err
	}
	store.Slots(0, 1, 1) // it waits until the record is loaded
	stopped, stop := context.WithCancel(ctx)
	stop()
	for store.Stats().Err == nil && store.Stats().SummaryToNS < w.end.UnixNano() {
		store.Run(stopped)
	}
	files, err := os.ReadDir(store.Dir)
	err = errors.Join(err, store.Stats().Err, store.Close())
	for _, file := range files {
		info, failed := file.Info()
		if failed == nil && filepath.Ext(file.Name()) == ".summary" {
			w.summaryBytes += info.Size()
		} else if file.Name() < flows.FileName(w.recent.UnixNano()) {
			failed = os.Remove(filepath.Join(store.Dir, file.Name()))
		}
		err = errors.Join(err, failed)
	}
	return err
}
