package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Exchange swaps the names of two folders in one step, so that a folder always exists at path. If there is no
// folder at path, or an empty one, it only renames made.
func Exchange(made, path string) error {
	err := unix.Renameat2(unix.AT_FDCWD, made, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.Rename(made, path)
	}
	if err != nil {
		return &os.LinkError{Op: "exchange", Old: made, New: path, Err: err}
	}
	return SyncDir(filepath.Dir(path))
}

// ErrLocked is returned by Lock if another process has the lock.
var ErrLocked = errors.New("another process is using it")

// Lock creates a directory if necessary, and locks it until the file is closed or the process ends.
func Lock(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
		return f, nil
	}
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = ErrLocked
	}
	return nil, errors.Join(fmt.Errorf("%s: %w", dir, err), f.Close())
}
