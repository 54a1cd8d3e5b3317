package testleak

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/pprof"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

// These tests count what their own process holds, so they are not parallel.

func waitFor(end <-chan struct{}) { <-end }

const waitForName = "github.com/varve-net/varve/internal/testkit/testleak.waitFor"

// leaks are ways to hold something. The result releases it.
var leaks = map[string]func(*testing.T) (release func() error){
	"testleak.waitFor": func(*testing.T) func() error {
		end := make(chan struct{})
		go waitFor(end)
		return func() error { close(end); return nil }
	},
	"socket:": func(t *testing.T) func() error {
		l, err := net.Listen("unix", filepath.Join(t.TempDir(), "leak"))
		if err != nil {
			t.Fatal(err)
		}
		return l.Close
	},
	"testleak_test.go has": func(t *testing.T) func() error {
		f, err := os.Open("testleak_test.go")
		if err != nil {
			t.Fatal(err)
		}
		return f.Close
	},
}

func TestTestsFailIfTheyLeak(t *testing.T) {
	for want, hold := range leaks {
		var release func() error
		code, err := run(func() int { release = hold(t); return 0 }, time.Millisecond, nil)
		if code == 0 || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("exit code %d and %v, want a failure that names %q", code, err, want)
		}
		if err := release(); err != nil {
			t.Fatal(err)
		}
	}
}

// A finalizer would close the file, and a cleanup the pidfd.
func TestTheCollectorHidesNoLeak(t *testing.T) {
	for want, forget := range map[string]func() error{
		"finalizers.go": func() error { _, err := os.Open("finalizers.go"); return err },
		"pidfd":         func() error { _, err := os.FindProcess(os.Getpid()); return err },
	} {
		code, err := run(func() int {
			if err := forget(); err != nil {
				t.Error(err)
			}
			runtime.GC()
			return 0
		}, 200*time.Millisecond, nil)
		if code == 0 || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("exit code %d and %v, want a failure that names %q", code, err, want)
		}
	}
}

func TestTestsPassIfTheyCleanUpLate(t *testing.T) {
	for name, hold := range leaks {
		code, err := run(func() int {
			release := hold(t)
			time.AfterFunc(50*time.Millisecond, func() { _ = release() })
			return 0
		}, testwait.Patience, nil)
		if code != 0 || err != nil {
			t.Errorf("%s: exit code %d, %v", name, code, err)
		}
	}
}

func TestLastingGoroutinesAndFailedTests(t *testing.T) {
	end := make(chan struct{})
	defer close(end)
	if code, err := run(func() int { go waitFor(end); return 0 }, testwait.Patience, []string{waitForName}); code != 0 || err != nil {
		t.Errorf("a lasting goroutine: exit code %d, %v", code, err)
	}
	if code, err := run(func() int { go waitFor(end); return 3 }, testwait.Patience, nil); code != 3 || err != nil {
		t.Errorf("failed tests: exit code %d, %v", code, err)
	}
}

// ownProcess serves the profiles of this process.
func ownProcess(t *testing.T) Process {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "pprof")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(pprof.Index), ReadHeaderTimeout: testwait.Patience}}
	server.Start()
	t.Cleanup(server.Close)
	return Process{Pid: os.Getpid(), Socket: socket, Lasting: []string{
		"testing.(*M).Run", "testing.tRunner", "testing.runTests",
		"github.com/varve-net/varve/internal/testkit/testleak.occupy.func1", "net/http.(*Server).Serve",
	}}
}

func TestProcessNamesWhatATaskLeaves(t *testing.T) {
	p := ownProcess(t)
	for want, start := range leaks {
		stopOther := start(t)
		var stops []func() error
		left := task(t, p, func() { stops = append(stops, start(t)) })
		testwait.True(t, "an error that names "+want, func() bool {
			err := left(t.Context())
			return err != nil && strings.Contains(err.Error(), want)
		})
		for _, stop := range stops {
			if err := stop(); err != nil {
				t.Fatal(err)
			}
		}
		testwait.Until(t, "only the other part runs", left)
		if err := stopOther(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWhatAnotherPartOpensOnceIsNoLeakOfATask(t *testing.T) {
	p := ownProcess(t)
	for name, start := range leaks {
		var stop func() error
		testwait.Until(t, name, task(t, p, sync.OnceFunc(func() { stop = start(t) })))
		if err := stop(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestProcessNamesWhatOldPartsLeave(t *testing.T) {
	p := ownProcess(t)
	for want, start := range leaks {
		stopOld := start(t)
		old, err := p.Snapshot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		stopNew := start(t)
		testwait.True(t, "an error that names "+want, func() bool {
			err := old.Left(t.Context())
			return err != nil && strings.Contains(err.Error(), want)
		})
		err = stopOld()
		testwait.Until(t, "only the new part runs", old.Left)
		if err := errors.Join(err, stopNew()); err != nil {
			t.Fatal(err)
		}
	}
}
