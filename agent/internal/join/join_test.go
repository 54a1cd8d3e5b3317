package join

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/cluster"
)

func TestAMachineKeepsItsIdentity(t *testing.T) {
	c := Config{StateDir: t.TempDir(), Node: "n1", Logger: slog.New(slog.DiscardHandler)}
	first, err := Identity(t.Context(), c, cluster.Identity{})
	if first.Cluster != DefaultCluster || first.ServerID == "" || err != nil {
		t.Fatalf("%+v, %v", first, err)
	}
	if again, err := Identity(t.Context(), c, first); again != first || err != nil {
		t.Errorf("at the next start: %+v, %v", again, err)
	}
	c.Node = "n2"
	if _, err := Identity(t.Context(), c, first); err == nil {
		t.Error("the node has changed its name")
	}
}

func TestLogsThatAreSetAsideInOneSecondAreAllKept(t *testing.T) {
	dir := t.TempDir()
	for range 3 {
		if err := os.MkdirAll(filepath.Join(dir, "log", "history"), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := setLogAside(dir); err != nil {
			t.Fatal(err)
		}
	}
	if kept, _ := filepath.Glob(filepath.Join(dir, asidePrefix+"*", "log", "history")); len(kept) != 3 {
		t.Errorf("kept: %v", kept)
	}
}

func TestABackupInAFolderOfTheStateDirectoryStartsNoNewCluster(t *testing.T) {
	for folder, starts := range map[string]bool{"backup": false, asidePrefix + "20260101T000000": true} {
		c := Config{StateDir: t.TempDir(), Node: "n1", Logger: slog.New(slog.DiscardHandler)}
		if err := os.MkdirAll(filepath.Join(c.StateDir, folder, "log", "history"), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := Identity(t.Context(), c, cluster.Identity{}); (err == nil) != starts {
			t.Errorf("with a log in %s: %v", folder, err)
		}
	}
}
