package durable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/internal/x/filelock"
	"github.com/varve-net/varve/internal/x/system"
)

// Exchange swaps the names of two folders in one step, so that a folder always exists at path. If there is no
// folder at path, or an empty one, it only renames made.
func Exchange(made, path string) error {
	err := system.Exchange(made, path)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.Rename(made, path)
	}
	if err != nil {
		return &os.LinkError{Op: "exchange", Old: made, New: path, Err: err}
	}
	return SyncDir(filepath.Dir(path))
}

// Lock creates a directory if necessary, and locks it until the file is closed or the process ends.
func Lock(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err := filelock.Try(f); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", dir, err), f.Close())
	}
	return f, nil
}
