package epoch

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/system"
)

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// marked makes a state directory with which a node has run.
func marked(t *testing.T, dir string) string {
	t.Helper()
	check(t, os.MkdirAll(filepath.Join(dir, "log"), 0o750), MarkOriginal(dir))
	return dir
}

// awaitTick waits until new files get a later birth time than all older ones. The clock of file systems is coarse.
func awaitTick(t *testing.T) {
	t.Helper()
	first := system.BirthTime(t.TempDir())
	testwait.True(t, "a later birth time", func() bool { return system.BirthTime(t.TempDir()) != first })
}

func TestOnlyACopyCountsAsCopied(t *testing.T) {
	write := func(content string) func(*testing.T, string) {
		return func(t *testing.T, dir string) { check(t, os.WriteFile(originalPath(dir), []byte(content), 0o600)) }
	}
	for name, change := range map[string]func(*testing.T, string){
		"restart":                    func(t *testing.T, dir string) { check(t, MarkOriginal(dir)) },
		"directory of a release":     func(t *testing.T, dir string) { check(t, os.Remove(originalPath(dir))) },
		"renamed":                    func(t *testing.T, dir string) { check(t, os.Rename(dir, dir+"2"), os.Rename(dir+"2", dir)) },
		"other mode":                 func(t *testing.T, dir string) { check(t, os.Chmod(originalPath(dir), 0o600)) },
		"older kernel had no times":  write(""),
		"zeroes after a power fault": write("\x00\x00\x00\x00"),
		"crash during the mark": func(t *testing.T, dir string) {
			check(t, os.Remove(originalPath(dir)), os.WriteFile(originalPath(dir)+durable.Unfinished, []byte("17"), 0o600))
			awaitTick(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := marked(t, filepath.Join(t.TempDir(), "state"))
			change(t, dir)
			if WasCopied(dir) {
				t.Error("it counts as a copy")
			}
			if check(t, MarkOriginal(dir)); WasCopied(dir) {
				t.Error("it counts as a copy at the second start")
			}
			awaitTick(t)
			copied := t.TempDir()
			if check(t, os.CopyFS(copied, os.DirFS(dir))); !WasCopied(copied) {
				t.Error("its copy is not noticed")
			}
			if check(t, MarkOriginal(copied)); WasCopied(copied) {
				t.Error("its copy is noticed twice")
			}
		})
	}
}
