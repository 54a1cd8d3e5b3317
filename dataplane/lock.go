package dataplane

import (
	"errors"
	"fmt"
	"os"

	"github.com/varve-net/varve/internal/x/filelock"
)

// lockPins locks dir, a directory on a bpffs, until the file is closed or the process ends.
// A bpffs has no files that can be locked, so it locks the directory.
func lockPins(dir string) (*os.File, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("pins: %w", err)
	}
	switch err := filelock.Try(f); {
	case err == nil:
		return f, nil
	case errors.Is(err, filelock.ErrLocked):
		return nil, errors.Join(fmt.Errorf("pins in %s: %w; stop that one or choose another --bpf-root", dir, ErrPinsBusy), f.Close())
	default:
		return nil, errors.Join(fmt.Errorf("pins in %s: lock: %w", dir, err), f.Close())
	}
}
