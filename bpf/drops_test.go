package bpf

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Only include/packet/result.h may produce TC_ACT_SHOT. Other files may compare with it.
func TestEveryDropHasAReason(t *testing.T) {
	programs, _ := filepath.Glob("*.c")
	headers, _ := filepath.Glob("include/*/*.h")
	if len(programs) == 0 || len(headers) == 0 {
		t.Fatal("the sources are missing")
	}
	compared := regexp.MustCompile(`[=!]= TC_ACT_SHOT`)
	for _, name := range append(programs, headers...) {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for i, line := range strings.Split(string(text), "\n") {
			if name != "include/packet/result.h" && strings.Contains(compared.ReplaceAllString(line, ""), "TC_ACT_SHOT") {
				t.Errorf("%s:%d: a drop without a reason: use drop(), drop_unparsed() or DROP_UNREACHABLE", name, i+1)
			}
		}
	}
}
