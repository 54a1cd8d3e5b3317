// Package testleak finds goroutines and file descriptors that were left behind: by the tests of a package ([Tests]),
// and by parts of another process that have started again ([Process]).
//
// Each check waits until the leak is gone, so a busy machine makes it slower, but does not make it fail. A
// descriptor that only the garbage collector would close is a leak.
package testleak

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

// Tests are the tests of a package, with a check for leaks after the last one:
//
//	func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }
type Tests struct {
	// M has the tests.
	M *testing.M
	// Lasting names functions whose goroutines run until the process ends, such as "net/http.(*Server).Serve".
	Lasting []string
}

// Run runs the tests, and returns the exit code. If they pass but leak, it prints the leaks and returns 1.
func (t Tests) Run() int {
	code, err := run(t.M.Run, testwait.Patience, t.Lasting)
	if err != nil {
		fmt.Fprintln(os.Stderr, "FAIL: the check for leaks:", err)
	}
	return code
}

func run(tests func() int, patience time.Duration, lasting []string) (code int, err error) {
	stopFinalizers()
	ignored := []goleak.Option{goleak.IgnoreCurrent()}
	for _, function := range lasting {
		ignored = append(ignored, goleak.IgnoreAnyFunction(function))
	}
	before, err := ownDescriptors()
	if err != nil {
		return 1, err
	}
	// A failed test may not have cleaned up, and a fuzzer stops in the middle of its work.
	if code := tests(); code != 0 || flag.Lookup("test.fuzz").Value.String() != "" {
		return code, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := testwait.Poll(ctx, func(context.Context) error {
		after, err := ownDescriptors()
		for d, n := range after {
			if n > before[d] {
				err = errors.Join(err, d.grown(before[d], n))
			}
		}
		return errors.Join(err, goleak.Find(ignored...))
	}); err != nil {
		return 1, err
	}
	return 0, nil
}
