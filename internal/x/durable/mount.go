package durable

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/internal/x/system"
)

// IsMountPoint reports whether something is mounted at path. Such a file or folder cannot be renamed or replaced.
func IsMountPoint(path string) bool { return system.IsMountPoint(path) }

// overwrite collects the new content in a temporary file, and then copies it into the file at path. A crash during
// that copy leaves a damaged file.
func overwrite(path string, write func(io.Writer) error) error {
	staged, err := os.CreateTemp(filepath.Dir(path), ".varve-*"+Unfinished)
	if err != nil { // a container's root is often read-only
		staged, err = os.CreateTemp("", ".varve-*"+Unfinished)
		if err != nil {
			return fmt.Errorf("%s is a mount point, and needs a temporary file; set TMPDIR, or mount its folder: %w", path, err)
		}
	}
	defer staged.Close()
	if err := os.Remove(staged.Name()); err != nil {
		return err
	}
	w := bufio.NewWriterSize(staged, 1<<16)
	if err := write(w); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	size, err := staged.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	// A full disk must show before the old content is touched. Some file systems cannot reserve space.
	if err := system.Reserve(f, size); IsFull(err) {
		return errors.Join(&os.PathError{Op: "write", Path: path, Err: err}, f.Close())
	}
	_, err = io.Copy(f, io.NewSectionReader(staged, 0, size))
	return errors.Join(err, f.Truncate(size), f.Sync(), f.Close())
}
