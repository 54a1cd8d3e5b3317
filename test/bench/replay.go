package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

var replaySection = section{
	name: "replay", run: runReplay, reference: "verify",
	comparisons: []comparison{
		{"Replay to a state, events/s", cell{"events/s", "", "replay to state"}, "verify", more},
	},
	figures: []figure{{"`log verify`, events/s", cell{verifyMetric, "", ownRow}}},
}

const verifyMetric = "`log verify` as a command, events/s"

// Replay is what one replaying process measured.
type Replay struct {
	VerifySeconds float64 `json:"verify_seconds"`
	ReplaySeconds float64 `json:"replay_seconds"`
	Bytes         int64   `json:"bytes"`
}

// runReplay writes a history of generated events, as an agent does. One process verifies its records (CRC, revisions,
// hash chain), and replays them: it reads and decodes the files, and computes the state and its digest. Then
// `log verify` runs on the same files.
func runReplay(ctx context.Context, p *plan, out sink) error {
	dir, events := filepath.Join(p.dir, "replay"), p.replay/2
	defer os.RemoveAll(dir)
	newest, err := makeStateDir(ctx, dir, genhistory.Whole(events), nil)
	if err != nil {
		return err
	}
	checkpoints, err := filepath.Glob(filepath.Join(historyOf(dir), "*.checkpoint"))
	if err != nil {
		return err
	}
	column, digest := counted(events, "event"), newest.Digest()
	for _, out := range p.eachRound(out) {
		var r Replay
		if err := runSelf(ctx, &r, "replay", "-dir", historyOf(dir), "-events", fmt.Sprint(events), "-digest", digest.String()); err != nil {
			return err
		}
		out.add("events/s", column, "verify", float64(events)/r.VerifySeconds)
		out.add("events/s", column, "replay to state", float64(events)/r.ReplaySeconds)
		v := new(varvev1.VerifyResponse)
		took, err := p.answer(ctx, historyOf(dir), v, "log", "verify")
		if err != nil {
			return err
		}
		if v.Problem != "" || !bytes.Equal(v.ReplayDigest, digest[:]) || v.ReplayedFrom != 0 || v.Checkpoints != uint64(len(checkpoints)) {
			return fmt.Errorf("log verify gives %v, want the digest %s and %d checkpoints", v, digest, len(checkpoints))
		}
		out.add(verifyMetric, column, ownRow, float64(events)/took.wall.Seconds())
	}
	return nil
}

func replayCommand(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	fs := flag.NewFlagSet("replay", flag.ContinueOnError)
	fs.SetOutput(stderr)
	dir := fs.String("dir", "", "history")
	events := fs.Int("events", 0, "events in it")
	digest := fs.String("digest", "", "expected digest of the state after the last event")
	if err := fs.Parse(args); err != nil {
		return err
	}
	h, err := history.Open(*dir, 0, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	var r Replay
	began := time.Now()
	err = h.Verify(ctx, 1)
	r.VerifySeconds = time.Since(began).Seconds()
	if err != nil {
		return errors.Join(err, h.Close())
	}
	began = time.Now()
	state := fsm.New(genhistory.Whole(0).Cluster)
	err = replay.Run(ctx, h, log.Revision(*events), state)
	r.ReplaySeconds = time.Since(began).Seconds()
	if err = errors.Join(err, h.Close()); err != nil {
		return err
	}
	if got := state.View().Digest(); got.String() != *digest {
		return fmt.Errorf("the replay leads to digest %s, the events did to %s", got, *digest)
	}
	return json.NewEncoder(stdout).Encode(r)
}
