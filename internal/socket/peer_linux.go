package socket

import (
	"errors"
	"net"
	"syscall"
)

// Peer asks the kernel which process and user are at the other end of a connection. The process id is 0 if that
// process is in another PID namespace.
func Peer(c *net.UnixConn) (peer *syscall.Ucred, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, err
	}
	closed := raw.Control(func(fd uintptr) {
		peer, err = syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	})
	return peer, errors.Join(closed, err)
}
