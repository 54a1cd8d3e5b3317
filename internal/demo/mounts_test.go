//go:build linux

package demo

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// The kernel escapes a space in its list of mounts. The demo must still find the mount, or it leaves it behind.
func TestMountsBelowPathWithSpace(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "my demo")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("none", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	if got, err := mountsBelow(dir); err != nil || !slices.Equal(got, []string{dir}) {
		t.Errorf("got %q, %v", got, err)
	}
}
