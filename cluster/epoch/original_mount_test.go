//go:build !unit

package epoch

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func mount(t *testing.T, kind, options string) string {
	t.Helper()
	dir := t.TempDir()
	check(t, unix.Mount(kind, dir, kind, 0, options))
	t.Cleanup(func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// A kernel or a filter of system calls may stop reporting birth times. ramfs never has them.
func TestWithoutBirthTimesNothingCountsAsCopied(t *testing.T) {
	dir := mount(t, "ramfs", "")
	check(t, os.CopyFS(dir, os.DirFS(marked(t, t.TempDir()))))
	if WasCopied(dir) || WasCopied(marked(t, dir)) {
		t.Error("it counts as a copy")
	}
}

// overlayfs gives a file of a lower layer a new birth time when its mode or owner changes.
func TestOverlayCopyUpIsNoCopy(t *testing.T) {
	layers := mount(t, "tmpfs", "")
	lower, upper, work := marked(t, filepath.Join(layers, "lower")), filepath.Join(layers, "upper"), filepath.Join(layers, "work")
	check(t, os.Mkdir(upper, 0o750), os.Mkdir(work, 0o750))
	dir := mount(t, "overlay", fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", lower, upper, work))
	awaitTick(t)
	if check(t, os.Chmod(originalPath(dir), 0o600)); WasCopied(dir) {
		t.Error("it counts as a copy")
	}
}
