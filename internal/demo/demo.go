//go:build linux

// Package demo shows what varve does, with real packets. It checks every statement that it prints. It runs
// the varve binary as an agent in a separate network namespace, uses only the public API, and cleans up at
// the end.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"
	"time"
)

// Options of a run.
type Options struct {
	// Out gets the output; nil means standard output. If it is a terminal, the output has colours.
	Out     io.Writer
	NoColor bool
	// Self is the varve binary that is started as the agent; "" means this executable.
	Self string
	// Cluster shows a cluster of five machines instead of one machine.
	Cluster bool
	// Mesh shows two connected clusters.
	Mesh bool
	// SelfTest checks one machine in detail, instead of showing the uses of the log.
	SelfTest bool
	// Keep leaves the agent running, with its namespaces and files.
	Keep bool
}

// errStopped is the error if a signal or the time limit stopped the demo.
var errStopped = errors.New("stopped early")

// Exit codes of Run.
const (
	exitPassed = 0 // all checks passed
	exitFailed = 1 // a check failed
	exitSetup  = 3 // the demo could not run
)

// runLimit is how long the demo may take. If it hangs, it still cleans up and prints its result.
const runLimit = 10 * time.Minute

// Run runs the demo and returns the process's exit code, which is 0 only if all checks passed and nothing was
// left behind. It needs root. SIGINT, SIGTERM, SIGHUP and the end of ctx stop it early, but it still cleans
// up.
func Run(ctx context.Context, o Options) (code int) {
	if o.Out == nil {
		o.Out = os.Stdout
	}
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	// Signals are caught until the end, so that a second Ctrl-C does not stop the cleanup.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()

	s, err := newRun(o)
	if err != nil {
		fmt.Fprintln(o.Out, "varve demo:", err)
		return exitSetup
	}
	showNode := s.showStory
	if o.SelfTest {
		showNode = s.showNode
	}
	if o.Cluster {
		showNode = s.showCluster
	}
	if o.Mesh {
		showNode = s.showMesh
	}
	err = showNode(ctx)
	if ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", errStopped, context.Cause(ctx))
	}
	return s.close(err)
}

// showNode is the self-test.
func (s *run) showNode(ctx context.Context) error {
	s.out.printf("%s  %s\n", s.out.paint(bold, "varve demo"), s.out.paint(faint, "real packets and policies, and the agent gets killed"))
	return s.play(ctx, s.stepConnect, s.stepOpen, s.stepPolicies, s.stepEnforced, s.stepLiveChange,
		s.stepKill, s.stepRestart, s.stepAfterRestart, s.stepNames)
}

// play runs the steps in order. An error ends the demo. After a failed check it continues.
func (s *run) play(ctx context.Context, steps ...func(context.Context) error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
	}()
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
		if err := s.panicErr(); err != nil {
			return err
		}
	}
	return nil
}

// close cleans up, prints the result and returns the exit code.
func (s *run) close(err error) int {
	if s.opts.Keep {
		s.describeKept()
	} else {
		s.stepCleanUp(err)
	}
	if s.out.compact {
		s.out.printf(" ")
	} else {
		s.out.printf("\n")
	}
	failures := s.failed()
	switch {
	case err == nil && len(failures) == 0:
		s.out.printf("%s %s\n", s.out.mark(true), s.out.paint(bold, fmt.Sprintf("all %d checks passed, in %.1f s", s.checkCount(), time.Since(s.out.began).Seconds())))
		return exitPassed
	case err != nil:
		s.out.printf("%s %s\n", s.out.mark(false), s.out.paint(red, err.Error()))
	}
	if len(failures) > 0 {
		s.out.printf("%s %s\n", s.out.mark(false), s.out.paint(bold, fmt.Sprintf("%d of %d checks failed:", len(failures), s.checkCount())))
	}
	for _, f := range failures {
		s.out.printf("   %s\n", s.out.paint(red, f))
	}
	if s.savedLog != "" {
		s.out.printf("   the agent's log: %s\n", s.savedLog)
	}
	if err != nil {
		return exitSetup
	}
	return exitFailed
}
