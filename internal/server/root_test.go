package server

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/varve-net/varve/internal/kit/api/serving"
)

// Only the owner and the two groups can connect to the socket.
func TestSocketLetsInBothGroups(t *testing.T) {
	dir, err := os.MkdirTemp("/run", "varve-test")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, group := range []string{"daemon", ""} {
		path := filepath.Join(dir, "s"+group)
		l, err := serving.Bind(path, group, "bin")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		for gid, want := range map[uint32]bool{0: false, 1: group != "", 2: true, 3: false} { // daemon is 1, bin is 2
			cmd := exec.Command("test", "-w", path)
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 4711, Gid: gid}}
			if err := cmd.Run(); (err == nil) != want {
				t.Errorf("group %q, reader group bin: gid %d: %v, want it let in: %t", group, gid, err, want)
			}
		}
	}
}
