package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

func historyOf(dir string) string { return filepath.Join(dir, "log", "history") }

// makeStateDir makes the state directory of the first node, with a generated history. It returns the newest state.
// visits is as in makeHistory.
func makeStateDir(ctx context.Context, dir string, m genhistory.Mix, visits map[log.Revision]func(fsm.View)) (newest fsm.View, err error) {
	err = inHistory(historyOf(dir), func(h *history.History) error {
		made, err := makeHistory(ctx, h, m, visits)
		if err == nil {
			newest = made.state.View()
		}
		return err
	})
	if err == nil {
		_, err = cluster.LoadOrCreateIdentity(dir, m.Cluster, genhistory.Node(0))
	}
	return newest, err
}

const ownRow = "varve"

// cost is what a process has taken, from its start to its end.
type cost struct {
	wall, processor time.Duration
	peakBytes       int64 // resident
}

// runWatched runs a command, and returns its highest resident memory. The figure of wait4 would include that of this process.
func runWatched(cmd *exec.Cmd) (peakBytes int64, err error) {
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	done := make(chan error)
	go func() { done <- cmd.Wait() }()
	for {
		select {
		case err := <-done:
			return peakBytes, err
		case <-time.After(10 * time.Millisecond):
		}
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid)) // it may just have ended
		_, rest, _ := bytes.Cut(status, []byte("VmHWM:"))
		var kiB int64
		_, _ = fmt.Sscan(string(rest), &kiB)
		peakBytes = max(peakBytes, kiB<<10)
	}
}

// answer runs a command in a new process, and decodes what it prints. The exit code 1 may come with an answer, such as
// "denied".
func (p *plan) answer(ctx context.Context, dir string, into proto.Message, args ...string) (cost, error) {
	cmd := exec.CommandContext(ctx, p.varve, append(args, "--log", dir, "-o", "json")...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	began := time.Now()
	peakBytes, err := runWatched(cmd)
	took := time.Since(began)
	if exit, ok := errors.AsType[*exec.ExitError](err); err == nil || (ok && exit.ExitCode() == 1) {
		err = protojson.Unmarshal(stdout.Bytes(), into)
	}
	if err != nil {
		return cost{}, fmt.Errorf("%v: %w: %s", args, err, stderr.String())
	}
	return cost{took, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), peakBytes}, nil
}
