//go:build linux

package demo

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/x/netns"
)

// run has everything that the demo made, and the results of its checks.
type run struct {
	opts Options
	out  *printer
	self string
	id   string // unique; the names of everything that the demo makes begin with it
	dir  string // temporary directory

	actors     map[string]*actor
	namespaces []*netns.NS
	node       *netns.NS
	agent      *agent
	client     *api.Client
	watch      *watcher

	mu        sync.Mutex
	undo      []cleanupStep // what to undo at the end, in the order in which it was made
	numChecks int
	failures  []string
	crashed   error // panic of a goroutine
	savedLog  string

	flows           []*flow     // flows that run while the agent is killed
	stateBeforeKill *agentState // the agent's status before the kill
	killed          killTimes
}

// cleanupStep undoes one thing that the demo made.
type cleanupStep struct {
	what string
	do   func() error
}

func newRun(o Options) (*run, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("network namespaces and BPF need root: run it as root")
	}
	self := o.Self
	if self == "" {
		var err error
		if self, err = os.Executable(); err != nil {
			return nil, fmt.Errorf("path of this program: %w", err)
		}
	}
	temp, err := filepath.Abs(os.TempDir()) // commands run in another directory
	if err == nil && strings.Contains(self, "/") {
		self, err = filepath.Abs(self)
	}
	if err != nil {
		return nil, err
	}
	random := make([]byte, 3)
	rand.Read(random) // never fails (crypto/rand)
	id := "varvedemo" + hex.EncodeToString(random)
	dir, err := os.MkdirTemp(temp, id+"-")
	if err != nil {
		return nil, fmt.Errorf("temporary directory: %w", err)
	}
	s := &run{opts: o, out: newPrinter(o.Out, o.NoColor), self: self, id: id, dir: dir, actors: map[string]*actor{}}
	s.atEnd("files in "+dir, func() error { return os.RemoveAll(dir) })
	s.atEnd("mounts below "+dir, func() error { return unmountBelow(dir) })
	if err := s.configure(""); err != nil {
		return nil, errors.Join(err, s.undoAll())
	}
	return s, nil
}

// atEnd registers how to undo something at the end.
func (s *run) atEnd(what string, do func() error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.undo = append(s.undo, cleanupStep{what, do})
}

// undoAll undoes everything, the newest first. It continues after errors.
func (s *run) undoAll() error {
	s.mu.Lock()
	undo := s.undo
	s.undo = nil
	s.mu.Unlock()
	var errs []error
	for _, u := range slices.Backward(undo) {
		if err := u.do(); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", u.what, err))
		}
	}
	return errors.Join(errs...)
}

// check records whether a check passed, and prints it.
func (s *run) check(ok bool, format string, args ...any) bool {
	text := fmt.Sprintf(format, args...)
	s.record(ok, text)
	s.out.printf(" %s %s\n", s.out.mark(ok), text)
	return ok
}

// record records a check without printing it.
func (s *run) record(ok bool, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.numChecks++
	if !ok {
		s.failures = append(s.failures, text)
	}
}

func (s *run) checkCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.numChecks
}

func (s *run) failed() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.failures)
}

// spawn runs fn in a goroutine, and closes the channel when fn ends. A panic in fn becomes an error of the
// demo. Otherwise it would end the process before the cleanup.
func (s *run) spawn(fn func()) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if r := recover(); r != nil {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.crashed = errors.Join(s.crashed, fmt.Errorf("panic: %v\n%s", r, debug.Stack()))
			}
		}()
		fn()
	}()
	return done
}

func (s *run) panicErr() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.crashed
}

// mountsBelow returns the mount points in a directory, the deepest first.
func mountsBelow(dir string) ([]string, error) {
	all, err := mountinfo.GetMounts(nil)
	if err != nil {
		return nil, err
	}
	var mounts []string
	for _, m := range all {
		if m.Mountpoint == dir || strings.HasPrefix(m.Mountpoint, dir+"/") {
			mounts = append(mounts, m.Mountpoint)
		}
	}
	slices.SortFunc(mounts, func(a, b string) int { return len(b) - len(a) })
	return mounts, nil
}

func unmountBelow(dir string) error {
	mounts, err := mountsBelow(dir)
	if err != nil {
		return err
	}
	var errs []error
	for _, m := range mounts {
		if err := unix.Unmount(m, unix.MNT_DETACH); err != nil {
			errs = append(errs, fmt.Errorf("unmount %s: %w", m, err))
		}
	}
	return errors.Join(errs...)
}

// leftovers returns the names of everything of this demo that still exists.
func (s *run) leftovers() []string {
	var left []string
	if _, err := os.Lstat(s.dir); err == nil {
		left = append(left, s.dir)
	}
	if mounts, err := mountsBelow(s.dir); err != nil || len(mounts) > 0 {
		left = append(left, mounts...)
	}
	for _, pattern := range []string{"/run/netns/*" + s.id + "*", "/sys/fs/bpf/*" + s.id + "*"} {
		found, err := filepath.Glob(pattern)
		if err == nil {
			left = append(left, found...)
		}
	}
	for _, ns := range s.namespaces {
		if _, err := os.Lstat(ns.Path()); err == nil && !slices.Contains(left, ns.Path()) {
			left = append(left, ns.Path())
		}
	}
	return append(left, processesOf(s.dir)...)
}

// processesOf returns the processes that have a path in dir among their arguments.
func processesOf(dir string) []string {
	var found []string
	entries, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return nil
	}
	for _, e := range entries {
		cmdline, err := os.ReadFile(e)
		if err == nil && strings.Contains(string(cmdline), dir+"/") {
			found = append(found, "process "+filepath.Base(filepath.Dir(e)))
		}
	}
	return found
}
