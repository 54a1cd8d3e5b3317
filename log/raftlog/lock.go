package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/filelock"
)

// ErrInUse is returned by Open if another Log, in this process or another one, uses the
// directory.
var ErrInUse = errors.New("directory is in use")

// checkUnused returns ErrInUse if a Log uses the directory now.
func checkUnused(dir string) error {
	if filelock.Held(filepath.Join(dir, lockFile)) {
		return ErrInUse
	}
	return nil
}

const lockFile = "LOCK"

// lock locks a directory while the returned file is open. When the process ends, the kernel
// always releases the lock.
func lock(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_RDWR|os.O_CREATE, 0o640)
	if err != nil {
		return nil, err
	}
	err = filelock.Try(f)
	if errors.Is(err, filelock.ErrLocked) {
		b := make([]byte, 32)
		n, _ := f.ReadAt(b, 0)
		holder := strings.TrimSpace(string(b[:n]))
		if _, bad := strconv.Atoi(holder); bad != nil {
			holder = "unknown"
		}
		f.Close()
		return nil, fmt.Errorf("%w by process %s; stop it or choose another directory", ErrInUse, holder)
	}
	if err == nil {
		err = f.Truncate(0)
	}
	if err == nil {
		_, err = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	}
	if err != nil && !durable.IsFull(err) { // only the message above needs the process id
		return nil, errors.Join(fmt.Errorf("lock %s: %w", f.Name(), err), f.Close())
	}
	return f, nil
}
