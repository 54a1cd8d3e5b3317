//go:build linux

package nodes

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/kit/node"
)

func TestAMachineKeepsItsIdentity(t *testing.T) {
	c := machine(t, "n1")
	first, err := identity(t, c)
	if first.Cluster != node.DefaultCluster || first.ServerID == "" || err != nil {
		t.Fatalf("%+v, %v", first, err)
	}
	c.Node = "n2"
	if again, err := identity(t, c); again != first || err != nil {
		t.Errorf("with another hostname: %+v, %v", again, err)
	}
	c.Named = true
	if _, err := identity(t, c); !errors.Is(err, cluster.ErrOtherNode) {
		t.Error("the node has changed its name")
	}
}

func TestLogsThatAreSetAsideInOneSecondAreAllKept(t *testing.T) {
	dir := t.TempDir()
	for range 3 {
		if err := os.MkdirAll(filepath.Join(dir, "log", "history"), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := setAside(dir, "log"); err != nil {
			t.Fatal(err)
		}
	}
	if kept, _ := filepath.Glob(filepath.Join(dir, asidePrefix+"*", "log", "history")); len(kept) != 3 {
		t.Errorf("kept: %v", kept)
	}
}

func TestABackupInAFolderOfTheStateDirectoryStartsNoNewCluster(t *testing.T) {
	for folder, starts := range map[string]bool{"backup": false, asidePrefix + "20260101T000000": true} {
		c := machine(t, "n1")
		if err := os.MkdirAll(filepath.Join(c.StateDir, folder, "log", "history"), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := identity(t, c); (err == nil) != starts {
			t.Errorf("with a log in %s: %v", folder, err)
		}
	}
}
