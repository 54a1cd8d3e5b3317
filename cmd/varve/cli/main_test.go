package cli

import (
	"os"
	"runtime/debug"
	"strings"
	"testing"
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
	os.Setenv("XDG_CONFIG_HOME", "/nonexistent") // the user's contexts
	debug.SetGCPercent(400)                      // thousands of commands each build the tree of all commands
	os.Exit(m.Run())
}
