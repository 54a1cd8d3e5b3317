package cli

import (
	"context"
	"os"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/kit/node"
)

// TestMain removes settings from the environment, so that those of the user who runs the tests have no
// effect.
func TestMain(m *testing.M) {
	for _, pair := range os.Environ() {
		name, _, _ := strings.Cut(pair, "=")
		if strings.HasPrefix(name, "VARVE_") || name == "NO_COLOR" {
			os.Unsetenv(name)
		}
	}
	os.Setenv("XDG_CONFIG_HOME", "/nonexistent")                            // the user's contexts
	debug.SetGCPercent(400)                                                 // thousands of commands each build the tree of all commands
	enforceStored = func(context.Context, node.Config) error { return nil } // it would read the state of this machine
	os.Exit(m.Run())
}
