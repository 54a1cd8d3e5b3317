package agentcmd

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAnUnreadableStateIsNotCalledGone(t *testing.T) {
	dir := t.TempDir()
	state, none := filepath.Join(dir, "state"), filepath.Join(dir, "none")
	if found := LeftoverFiles(none, none, state, true); len(found) > 0 {
		t.Errorf("without a directory: %v", found)
	}
	if err := os.Symlink("state", state); err != nil { // even root cannot read it
		t.Fatal(err)
	}
	if found := LeftoverFiles(none, none, state, true); len(found) != 1 || found[0].Remove() == nil {
		t.Errorf("got %v, want a removal that fails", found)
	}
}
