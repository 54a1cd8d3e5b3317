package nodes

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyAMissingOrOtherNamespaceIsGone(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("unreadable", filepath.Join(dir, "unreadable")); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"missing": false, ".": false, "unreadable": true} {
		if got := mayExist(filepath.Join(dir, name), "0:0"); got != want {
			t.Errorf("%s may exist: %t, want %t", name, got, want)
		}
	}
}
