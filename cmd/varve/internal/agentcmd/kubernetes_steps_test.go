//go:build !unit

package agentcmd

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf"
)

func TestMountForPods(t *testing.T) {
	for name, hasFile := range map[string]bool{"an empty volume is the mount point": false, "files stay visible": true} {
		t.Run(name, func(t *testing.T) {
			volume := t.TempDir()
			pins, point := filepath.Join(volume, "varve"), volume
			if hasFile {
				point = pins
				if err := os.WriteFile(filepath.Join(volume, "file"), nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			t.Cleanup(func() { _, _ = bpf.UnmountBPFFS(pins), bpf.UnmountBPFFS(volume) })
			for range 2 {
				if err := mountForPods(pins); err != nil {
					t.Fatal(err)
				}
			}
			if err := bpf.UnmountBPFFS(point); err != nil {
				t.Error(err)
			}
			var st unix.Statfs_t
			if err := unix.Statfs(point, &st); err != nil || st.Type == unix.BPF_FS_MAGIC {
				t.Errorf("%s has another mount, or: %v", point, err)
			}
		})
	}
}
