package system

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// SyncData makes a file durable. On macOS only F_FULLFSYNC does that, and package os uses it.
func SyncData(f *os.File) error { return f.Sync() }

// BeginWriting does nothing: macOS has no such call, and the next SyncData writes all.
func BeginWriting(*os.File, int64, int64) {}

// Reserve is not supported, as on some file systems of Linux.
func Reserve(*os.File, int64) error { return errors.ErrUnsupported }

// Exchange swaps two names in one step.
func Exchange(a, b string) error { return unix.RenamexNp(a, b, unix.RENAME_SWAP) }

// IsMountPoint reports whether something is mounted at path.
func IsMountPoint(path string) bool {
	var self, parent unix.Stat_t
	path, err := filepath.Abs(path)
	found := err == nil && unix.Lstat(path, &self) == nil && unix.Stat(filepath.Dir(path), &parent) == nil
	return found && self.Dev != parent.Dev
}

// FreeBytes returns how much an unprivileged process may still write to a file system.
func FreeBytes(s *unix.Statfs_t) uint64 { return s.Bavail * uint64(s.Bsize) }

// BirthTime returns 0, which means unknown: on macOS a copy can keep the birth time of its original.
func BirthTime(string) int64 { return 0 }

// SinceBoot returns the time since the boot. On macOS, CLOCK_MONOTONIC includes the time of sleep.
func SinceBoot() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t) // fails only for a bad pointer
	return time.Duration(t.Nano())
}

// Process is a process with its user and group.
type Process struct {
	Pid      int32
	Uid, Gid uint32
}

// Peer is not supported, so a server refuses all clients of a unix socket. No agent runs on macOS.
func Peer(*net.UnixConn) (*Process, error) { return nil, errors.ErrUnsupported }

// Login returns "", which means unknown.
func Login(*net.UnixConn, *Process) string { return "" }

// SetMark is not supported.
func SetMark(_, _ int) error { return errors.ErrUnsupported }

// BootID returns a text that identifies this boot of the machine.
func BootID() (string, error) { return unix.Sysctl("kern.bootsessionuuid") }
