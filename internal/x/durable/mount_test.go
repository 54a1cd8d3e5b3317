//go:build !unit

package durable

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// A container gets a single file as a bind mount. Such a file cannot be replaced.
func TestReplaceSharedWritesIntoAMountedFile(t *testing.T) {
	disk, dir := t.TempDir(), t.TempDir()
	source, path := filepath.Join(disk, "source"), filepath.Join(dir, "file")
	t.Cleanup(func() { _ = errors.Join(unix.Unmount(path, unix.MNT_DETACH), unix.Unmount(disk, unix.MNT_DETACH)) })
	if err := errors.Join(
		unix.Mount("tmpfs", disk, "tmpfs", 0, "size=64k"), os.WriteFile(source, []byte("the old content"), 0o600),
		os.WriteFile(path, nil, 0o600), unix.Mount(source, path, "", unix.MS_BIND, ""),
	); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		write func(io.Writer) error
		err   error
		want  string
	}{
		{func(w io.Writer) error { return errors.Join(text("half")(w), io.ErrUnexpectedEOF) }, io.ErrUnexpectedEOF, "the old content"},
		{text(strings.Repeat("x", 1<<20)), unix.ENOSPC, "the old content"},
		{text("shorter"), nil, "shorter"},
	} {
		if err := ReplaceShared(path, step.write); !errors.Is(err, step.err) {
			t.Errorf("the error is %v, want %v", err, step.err)
		}
		if got, err := os.ReadFile(source); err != nil || string(got) != step.want || len(names(t, dir)) != 1 {
			t.Errorf("the file has %.20q, %v, want %q; the folder has %q", got, err, step.want, names(t, dir))
		}
	}
}
