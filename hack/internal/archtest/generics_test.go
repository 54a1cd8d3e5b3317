package archtest

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// The compiler compiles all methods of a generic type again in each package that can reach the type. So fsm and
// projections hide their B-trees; otherwise half of the time of a build goes into these copies (ADR 60).
func TestImportersDoNotCompileTrees(t *testing.T) {
	// varve never calls PopMin, so a package has its code only if it compiles all methods of a tree.
	popMin := regexp.MustCompile(`(?m) T github\.com/tidwall/btree\..*\.PopMin$`)
	for pkg, want := range map[string]bool{
		"fsm":               true,
		"projections":       true,
		"internal/audit":    false, // uses View and Tables
		"internal/kit/past": false, // uses State and Projection
		"dataplane":         false, // uses Map and PlainMap
	} {
		compiled := strings.TrimSpace(goOutput(t, "list", "-export", "-f", "{{.Export}}", Module+"/"+pkg))
		trees := len(popMin.FindAllString(goOutput(t, "tool", "nm", compiled), -1))
		if (trees > 0) != want {
			t.Errorf("package %s compiles the methods of %d B-trees, want some: %t; see sorted in fsm and tree in projections", pkg, trees, want)
		}
	}
}

func goOutput(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	return string(out)
}
