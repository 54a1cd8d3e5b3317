package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// What is left of a history that was cut off has a valid chain. But snapshots and checkpoints show that there was more.
func TestAHistoryThatEndsTooEarlyIsNotIntact(t *testing.T) {
	from := &stateDir{t: t, path: filepath.Join(t.TempDir(), "node")}
	from.grow(60)
	cut := filepath.Join(t.TempDir(), "backup") // it has a snapshot and a checkpoint of its last revision
	if code, said := runVarve(t, "log", "backup", "--log", from.path, cut); code != 0 {
		t.Fatal(said)
	}
	files := func(pattern string) []string {
		found, err := filepath.Glob(filepath.Join(cut, "log", "history", pattern))
		if err != nil || len(found) == 0 {
			t.Fatalf("no %s: %v", pattern, err)
		}
		return found
	}
	segments := files("*.history")
	last := segments[len(segments)-1]
	whole, err := os.ReadFile(last)
	if err == nil {
		err = os.Truncate(last, int64(len(strings.TrimRight(string(whole), "\x00"))/2))
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, said := runVarve(t, "log", "backup", "--log", cut, filepath.Join(t.TempDir(), "next")); !strings.Contains(said, "are lost") {
		t.Errorf("a backup of it: %s", said)
	}
	for _, sign := range []string{"has a checkpoint of revision 60", "would start at revision 60"} {
		if code, said := runVarve(t, "log", "verify", "--log", cut); code != 1 || !strings.Contains(said, sign) {
			t.Errorf("verify: %d, without %q: %s", code, sign, said)
		}
		if strings.Contains(sign, "checkpoint") {
			if err := os.Remove(files("*.checkpoint")[0]); err != nil {
				t.Fatal(err)
			}
		}
	}
}
