// Package system has the calls that differ between Linux and macOS, for the code that runs on both. Each system has one file.
package system

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// SyncData is fdatasync(2).
func SyncData(f *os.File) error { return unix.Fdatasync(int(f.Fd())) }

// BeginWriting lets the disk begin to write a part of a file. It does not wait.
func BeginWriting(f *os.File, offset, n int64) {
	// The kernel keeps an error of the disk for the next SyncData.
	_ = unix.SyncFileRange(int(f.Fd()), offset, n, unix.SYNC_FILE_RANGE_WRITE) // only a hint
}

// Reserve sets space aside for the first bytes of a file. Some file systems cannot do that.
func Reserve(f *os.File, size int64) error {
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size)
}

// Exchange swaps two names in one step.
func Exchange(a, b string) error {
	return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE)
}

// IsMountPoint reports whether something is mounted at path.
func IsMountPoint(path string) bool {
	var s unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, path, 0, 0, &s) == nil && s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// FreeBytes returns how much an unprivileged process may still write to a file system.
func FreeBytes(s *unix.Statfs_t) uint64 { return s.Bavail * uint64(s.Frsize) }

// BirthTime returns nanoseconds since 1970, or 0 if the file has no reliable birth time. overlayfs changes that time when
// it copies a file to its upper layer.
func BirthTime(path string) int64 {
	var s unix.Statx_t
	var system unix.Statfs_t
	hasBirthTime := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &s) == nil && s.Mask&unix.STATX_BTIME != 0
	if !hasBirthTime || unix.Statfs(path, &system) != nil || system.Type == unix.OVERLAYFS_SUPER_MAGIC {
		return 0
	}
	return s.Btime.Sec*1e9 + int64(s.Btime.Nsec)
}

// SinceBoot returns the current time on the clock that the BPF programs use for events.
func SinceBoot() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &t) // fails only for a bad pointer
	return time.Duration(t.Nano())
}

// Process is a process with its user and group.
type Process = syscall.Ucred

// Peer asks the kernel which process and user are at the other end of a connection. The process id is 0 if that
// process is in another PID namespace.
func Peer(c *net.UnixConn) (peer *Process, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, err
	}
	closed := raw.Control(func(fd uintptr) {
		peer, err = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	return peer, errors.Join(closed, err)
}

// noLogin is the kernel's value for a process without a login.
const noLogin = "4294967295"

// Login returns the user who logged in, for example before sudo, as a part of an actor's name:
// ",login=1000". It is empty if the kernel does not know (audit(8)), and before Linux 6.5, where another
// process may already have the client's pid.
func Login(c *net.UnixConn, cred *Process) string {
	raw, err := c.SyscallConn()
	if err != nil {
		return ""
	}
	var pidfd int
	var asked error // Control's error does not include errors of the function
	err = raw.Control(func(fd uintptr) { pidfd, asked = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PEERPIDFD) })
	if err != nil || asked != nil {
		return ""
	}
	defer unix.Close(pidfd)
	login, err := os.ReadFile(fmt.Sprintf("/proc/%d/loginuid", cred.Pid))
	// The process still exists, so the file that was read belongs to it.
	if err != nil || errors.Is(unix.PidfdSendSignal(pidfd, 0, nil, 0), unix.ESRCH) {
		return ""
	}
	uid := strings.TrimSpace(string(login))
	if uid == "" || uid == noLogin || uid == fmt.Sprint(cred.Uid) {
		return ""
	}
	return ",login=" + uid
}

// SetMark sets the firewall mark of a socket.
func SetMark(fd, mark int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, mark) }

// BootID returns a text that identifies this boot of the machine.
func BootID() (string, error) {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(id)), err
}
