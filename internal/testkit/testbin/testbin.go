// Package testbin builds the real binary and runs it for tests, inside network
// namespaces.
package testbin

import (
	"fmt"
	"os"
	"testing"

	"github.com/varve-net/varve/internal/x/netns"
)

// Main is a TestMain for packages whose tests run the binary: it is built once.
func Main(m *testing.M, binary *string) (code int) {
	dir, err := os.MkdirTemp("", "varve-test-")
	if err == nil {
		defer func() { _ = os.RemoveAll(dir) }()
		*binary, err = Build(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// Process is a program started by a test.
type Process = netns.Process

// Start starts a program inside a network namespace; see [netns.Start].
var Start = netns.Start
