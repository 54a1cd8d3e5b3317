// Package filelock locks files and directories against other processes, with flock(2). A lock lasts until its file is
// closed, or the process ends.
package filelock

import (
	"context"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/timing"
)

// ErrLocked is returned if the lock belongs to another open file, in this process or another one.
var ErrLocked = errors.New("another process is using it")

// retry is the pause between two attempts of [Wait].
const retry = 10 * time.Millisecond

// Try locks a file, or returns [ErrLocked] at once.
func Try(f *os.File) error { return flock(f, unix.LOCK_EX) }

// Wait locks a file. It returns [ErrLocked] if ctx ends before the lock is free.
func Wait(ctx context.Context, f *os.File) error {
	for {
		if err := Try(f); !errors.Is(err, ErrLocked) || !timing.Sleep(ctx, retry) {
			return err
		}
	}
}

// Held reports whether somebody has locked a path now. It is false if the path cannot be opened.
func Held(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(flock(f, unix.LOCK_SH), ErrLocked)
}

func flock(f *os.File, how int) error {
	for {
		switch err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB); {
		case errors.Is(err, unix.EWOULDBLOCK):
			return ErrLocked
		case !errors.Is(err, unix.EINTR):
			return err
		}
	}
}
