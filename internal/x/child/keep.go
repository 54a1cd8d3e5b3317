// Package child starts, finds and ends the processes that outlive an agent: the DNS proxy and the BGP speaker.
package child

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/timing"
)

// Limits of the pause before a process is started again.
const (
	shortestPause = 50 * time.Millisecond
	longestPause  = 5 * time.Second
)

// poll is how often a waiting goroutine checks whether ctx has ended.
const poll = 100 * time.Millisecond

// errGone is the error of a process that an earlier agent started, since only the parent gets an exit status.
var errGone = errors.New("it is gone")

// Keeper keeps a process running.
type Keeper struct {
	// Program returns the path of the program.
	Program func() (string, error)
	Args    []string
	// Running returns the id of a process that runs already and need not be replaced, or 0.
	Running func(context.Context) int
	// Started is called for each process; earlier says that it ran already.
	Started func(pid int, earlier bool)
	// Ended is called with the reason when a process ends, or cannot be started.
	Ended func(error)
}

// Run makes sure that a process runs, until ctx ends. The process then stays.
func (k Keeper) Run(ctx context.Context) {
	backoff := timing.Backoff{First: shortestPause, Max: longestPause}
	for ctx.Err() == nil {
		began := time.Now()
		var err error
		if pid := k.Running(ctx); pid > 0 {
			err = k.watch(ctx, pid)
		} else if ctx.Err() == nil { // if ctx has ended, Running may have missed a process
			err = k.start(ctx)
		}
		if err != nil && ctx.Err() == nil {
			k.Ended(err)
		}
		if time.Since(began) > longestPause {
			backoff.Reset()
		}
		backoff.Sleep(ctx)
	}
}

// watch waits until a process that ran already, or ctx, ends. A zombie counts as ended.
func (k Keeper) watch(ctx context.Context, pid int) error {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return errGone
	}
	defer unix.Close(process)
	k.Started(pid, true)
	for ctx.Err() == nil {
		if endsWithin(process, poll) {
			break
		}
	}
	return errGone
}

// start starts a process, and waits until it or ctx ends.
func (k Keeper) start(ctx context.Context) error {
	program, err := k.Program()
	if err != nil {
		return err
	}
	cmd := exec.Command(program, k.Args...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	// A new session, so that Ctrl-C in the agent's terminal does not end the process.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	k.Started(cmd.Process.Pid, false)
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case <-ctx.Done():
		return nil
	case err := <-ended:
		return cmp.Or(err, errGone)
	}
}
