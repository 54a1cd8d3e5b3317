package dns

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/timing"
)

// followAnyway is how often a watched directory is read without a notification. Another one may have got its path.
const followAnyway = 2 * time.Second

// dirChanges waits for writes to the files of a directory. Without inotify, or without the directory, it polls.
type dirChanges struct {
	dir     string
	fd      int
	file    *os.File // of fd; nil: there is no inotify
	watched int      // the descriptor of the last watch
}

// watchDir returns the changes of dir, and a function that the caller must call at its end.
func watchDir(dir string) (_ *dirChanges, stop func()) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK) // wait then polls
	if err != nil {
		return &dirChanges{}, func() {}
	}
	c := &dirChanges{dir: dir, fd: fd, file: os.NewFile(uintptr(fd), "inotify")}
	return c, func() { c.file.Close() }
}

// wait returns when a file may have changed since the last call. It is false if ctx has ended.
func (c *dirChanges) wait(ctx context.Context) bool {
	if c.file == nil {
		return timing.Tick(ctx, followEvery)
	}
	watch, err := unix.InotifyAddWatch(c.fd, c.dir, unix.IN_MODIFY|unix.IN_CREATE|unix.IN_MOVED_TO)
	if err != nil || c.file.SetReadDeadline(time.Now().Add(timing.UntilTick(followAnyway))) != nil {
		return timing.Tick(ctx, followEvery)
	}
	if watch == c.watched { // a new watch has missed earlier writes
		defer context.AfterFunc(ctx, func() { _ = c.file.SetReadDeadline(time.Now()) })() // fails only if it is closed
		var events [4096]byte
		_, _ = c.file.Read(events[:]) // after a timeout, the caller reads too
	}
	c.watched = watch
	return ctx.Err() == nil
}
