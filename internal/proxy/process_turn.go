package proxy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/filelock"
)

const lockTimeout = 10 * time.Second

// LockStartup waits until no other proxy is starting. If two started at once, neither would find the other one
// to take over from, and one would fail. It waits for lockTimeout at most. done ends the turn; it also ends
// with the process. The agent takes a turn too, while it replaces maps.
func LockStartup(ctx context.Context, stateDir string) (done func(), err error) {
	if err := os.MkdirAll(stateDir, 0o700); err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(stateDir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("state directory: %w", err)
	}
	wait, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()
	if err := filelock.Wait(wait, f); err != nil && !errors.Is(err, filelock.ErrLocked) {
		return nil, errors.Join(fmt.Errorf("%s: %w", f.Name(), err), f.Close())
	}
	return sync.OnceFunc(func() { f.Close() }), ctx.Err()
}

const lockFile = "starting.lock"

// DismissProcess ends the proxy that uses a directory, within seconds. That works also if it runs in another container.
func DismissProcess(stateDir string) error {
	if err := os.Remove(filepath.Join(stateDir, lockFile)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
