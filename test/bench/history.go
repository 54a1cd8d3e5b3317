package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

var historySection = section{
	name: "history", run: runHistory,
	figures: []figure{
		{"an event as appended, bytes", cell{"bytes an event", "", "as appended"}},
		{"packed, bytes", cell{"bytes an event", "", "packed"}},
		{"its part of the checkpoints, bytes", cell{"bytes an event", "", "checkpoints"}},
		{"the history's part of an append's time, %", cell{"share of an append, %", "", "append to history"}},
	},
}

// History is what one process measured that wrote a history and computed states at past revisions.
type History struct {
	PlainBytes, PackedBytes, CheckpointBytes float64 // per event
	AppendMicros, KeepMicros, ApplyMicros    float64 // per event
	LogMicros                                float64 // per event, for the whole log with Raft, in the same batches
	ColdMillis, NearMillis, ColdMost         float64
}

// histories is how many histories are made. A few are enough, and each takes minutes.
func histories(p *plan) int { return max(1, p.rounds/4) }

// askedRevisions is how many past revisions are computed from each history.
const askedRevisions = 20

// runHistory starts processes that write a history of generated events as an agent does, and compute the state at
// random revisions.
func runHistory(ctx context.Context, p *plan, out sink) error {
	column := counted(p.replay, "event")
	for round := range histories(p) {
		var h History
		dir := filepath.Join(p.dir, "history")
		if err := runSelf(ctx, &h, "history", "-dir", dir, "-events", fmt.Sprint(p.replay), "-seed", fmt.Sprint(round)); err != nil {
			return err
		}
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
		out.add("bytes an event", column, "as appended", h.PlainBytes)
		out.add("bytes an event", column, "packed", h.PackedBytes)
		out.add("bytes an event", column, "checkpoints", h.CheckpointBytes)
		out.add("us an event", column, "apply to the state", h.ApplyMicros)
		out.add("us an event", column, "append to history", h.AppendMicros)
		out.add("us an event", column, "pack and checkpoint, in the background", h.KeepMicros)
		out.add("us an event", column, "append to the log, total", h.LogMicros)
		out.add("share of an append, %", column, "append to history", 100*h.AppendMicros/h.LogMicros)
		out.add("a moment of the past, ms", column, "the first revision asked for", h.ColdMillis)
		out.add("a moment of the past, ms", column, "the first revision asked for, slowest of 20", h.ColdMost)
		out.add("a moment of the past, ms", column, "another one shortly before it", h.NearMillis)
		p.say("history: round %d of %d", round+1, histories(p))
	}
	return nil
}

func historyCommand(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	fs := flag.NewFlagSet("history", flag.ContinueOnError)
	fs.SetOutput(stderr)
	dir := fs.String("dir", "", "directory to make")
	events := fs.Int("events", 0, "events in it")
	seed := fs.Uint64("seed", 0, "seed for choosing revisions")
	if err := fs.Parse(args); err != nil {
		return err
	}
	var r *History
	err := inHistory(*dir, func(h *history.History) (err error) {
		r, err = measureHistory(ctx, h, *dir, *events, *seed)
		return err
	})
	if err != nil {
		return err
	}
	return json.NewEncoder(stdout).Encode(r)
}

// inHistory opens the history in a folder, or makes a new one, calls do, and closes it.
func inHistory(dir string, do func(*history.History) error) error {
	h, err := history.Open(dir, 0, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	return errors.Join(do(h), h.Close())
}

func measureHistory(ctx context.Context, h *history.History, dir string, events int, seed uint64) (*History, error) {
	r := &History{}
	m := genhistory.Whole(events)
	newPast := func() *past.Past {
		return past.New(past.Config{Log: past.HistoryLog{History: h}, Cluster: m.Cluster, Checkpoints: h})
	}
	digests := map[log.Revision]log.Hash{}
	random := rand.New(rand.NewPCG(seed, 1))
	visits := map[log.Revision]func(fsm.View){}
	for range askedRevisions {
		visits[log.Revision(1+random.IntN(events))] = func(v fsm.View) { digests[v.Revision()] = v.Digest() }
	}
	made, err := makeHistory(ctx, h, m, visits)
	if err != nil {
		return nil, err
	}
	n := float64(events)
	micros := func(d time.Duration) float64 { return float64(d.Microseconds()) / n }
	r.ApplyMicros, r.AppendMicros, r.KeepMicros = micros(made.apply), micros(made.write), micros(made.keep)
	if err := sizes(h, r, n); err != nil {
		return nil, err
	}
	r.PlainBytes = float64(made.plain) / n
	if r.LogMicros, err = appendAll(ctx, dir+".log", genhistory.Whole(min(events, logEvents))); err != nil {
		return nil, err
	}
	return r, ask(ctx, newPast, digests, r)
}

// sizes adds up the sizes of the files, without the last segment, which is not packed yet.
func sizes(h *history.History, r *History, n float64) error {
	segments, err := h.Segments()
	if err != nil {
		return err
	}
	var packed int64
	var records float64
	for _, s := range segments {
		if s.Packed {
			packed += s.Bytes
			records += float64(s.Last - s.First + 1)
		}
	}
	if records > 0 {
		r.PackedBytes = float64(packed) / records
	}
	var checkpoints int64
	for _, at := range h.Checkpoints() {
		size, err := h.CheckpointBytes(at)
		if err != nil {
			return err
		}
		checkpoints += size
	}
	r.CheckpointBytes = float64(checkpoints) / n
	return nil
}

// ask computes the state at each revision in digests, with an empty cache, and then at three revisions shortly before
// it.
func ask(ctx context.Context, newPast func() *past.Past, digests map[log.Revision]log.Hash, r *History) error {
	var cold, near time.Duration
	neighbours := 0
	for at, want := range digests {
		p := newPast()
		began := time.Now()
		v, err := p.View(ctx, at)
		took := time.Since(began)
		if err != nil {
			return err
		}
		if v.Digest() != want {
			return fmt.Errorf("revision %d has digest %s, and had %s", at, v.Digest(), want)
		}
		cold += took
		r.ColdMost = max(r.ColdMost, took.Seconds()*1e3)
		for _, back := range []log.Revision{1, 40, 700} {
			if back >= at {
				continue
			}
			began = time.Now()
			if _, err := p.View(ctx, at-back); err != nil {
				return err
			}
			near += time.Since(began)
			neighbours++
		}
	}
	r.ColdMillis = cold.Seconds() * 1e3 / float64(len(digests))
	r.NearMillis = near.Seconds() * 1e3 / float64(max(1, neighbours))
	return nil
}
