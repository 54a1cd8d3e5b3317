package server

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// noLogin is the kernel's value for a process without a login.
const noLogin = "4294967295"

// loginOf returns the user who logged in, for example before sudo, as a part of an actor's name:
// ",login=1000". It is empty if the kernel does not know (audit(8)), and before Linux 6.5, where another
// process may already have the client's pid.
func loginOf(c *net.UnixConn, cred *syscall.Ucred) string {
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
