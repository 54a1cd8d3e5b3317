package hack

import (
	"bytes"
	"os"
	"testing"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// The test looks for this method, so it must exist.
var _ = (*cobra.Command).DebugFlags

// If any linked code can call a method by a variable name, as templates do, the linker keeps all exported methods. They
// are a sixth of the binary.
func TestLinkerDropsUnusedMethods(t *testing.T) {
	t.Parallel()
	path, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	binary, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	has := func(method string) bool { return bytes.Contains(binary, []byte("cobra.(*Command)."+method+"\x00")) }
	if !has("ExecuteC") {
		t.Fatal("the binary lacks the name of a method that it calls, so this test cannot see its methods")
	}
	if has("DebugFlags") {
		t.Error(
			"the binary has a method that nobody calls; find the cause with: go build -ldflags=-dumpdep ./cmd/varve 2>&1 | grep ReflectMethod",
		)
	}
}
