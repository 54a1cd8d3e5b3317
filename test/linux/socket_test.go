//go:build apiserver

package linux

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// socket makes the plain system calls. Package net would not send on a socket that a failed connect has left, for example.
type socket struct{ *os.File }

func newSocket(udp bool, f family) (*socket, error) {
	kind := unix.SOCK_STREAM
	if udp {
		kind = unix.SOCK_DGRAM
	}
	fd, err := unix.Socket([]int{unix.AF_INET, unix.AF_INET6}[f], kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("socket: %w", err)
	}
	return &socket{os.NewFile(uintptr(fd), "socket")}, nil
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	switch {
	case !a.IsValid():
		return nil
	case a.Addr().Is4():
		return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}

func addrPort(a unix.Sockaddr) netip.AddrPort {
	switch a := a.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr), uint16(a.Port))
	}
	return netip.AddrPort{}
}

// call makes a call that does not block.
func (s *socket) call(do func(fd int) error) (err error) {
	raw, failed := s.SyscallConn()
	if failed != nil {
		return failed
	}
	failed = raw.Control(func(fd uintptr) { err = do(int(fd)) })
	return errors.Join(failed, err)
}

// await repeats a call whenever the socket gets readable, or with write writable, until the call would not block.
func (s *socket) await(write bool, deadline time.Time, do func(fd int) error) (err error) {
	raw, failed := s.SyscallConn()
	if failed != nil {
		return failed
	}
	wait, limit := raw.Read, s.SetReadDeadline
	if write {
		wait, limit = raw.Write, s.SetWriteDeadline
	}
	if err := limit(deadline); err != nil {
		return err
	}
	failed = wait(func(fd uintptr) bool {
		err = do(int(fd))
		return !errors.Is(err, unix.EAGAIN)
	})
	if failed != nil {
		return failed
	}
	return err
}

func (s *socket) bind(at netip.AddrPort, reuse bool) error {
	return s.call(func(fd int) error {
		if reuse {
			if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
				return err
			}
		}
		return unix.Bind(fd, sockaddr(at))
	})
}

func (s *socket) connect(to netip.AddrPort, deadline time.Time) error {
	began := false
	return s.await(true, deadline, func(fd int) error {
		if !began {
			began = true
			if err := unix.Connect(fd, sockaddr(to)); !errors.Is(err, unix.EINPROGRESS) {
				return err
			}
		}
		_, unconnected := unix.Getpeername(fd)
		if err := takeError(fd); err != nil || unconnected == nil {
			return err
		}
		return unix.EAGAIN
	})
}

// takeError returns the error that waits for the next call, and removes it.
func takeError(fd int) error {
	number, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR)
	if number != 0 {
		return unix.Errno(number)
	}
	return err
}

func (s *socket) accept() (conn *socket, from netip.AddrPort, err error) {
	err = s.await(false, time.Time{}, func(fd int) error {
		accepted, peer, err := unix.Accept4(fd, unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK)
		if err == nil {
			conn, from = &socket{os.NewFile(uintptr(accepted), "socket")}, addrPort(peer)
		}
		return err
	})
	return conn, from, err
}

// sendDatagram sends to an address, or to the peer if that is not valid. Like a statsd client, it ignores earlier errors.
func (s *socket) sendDatagram(data []byte, to netip.AddrPort) error {
	return s.call(func(fd int) error {
		_ = takeError(fd) // it is about an earlier datagram
		return unix.Sendto(fd, data, 0, sockaddr(to))
	})
}

func (s *socket) receiveDatagram(deadline time.Time) (data []byte, from netip.AddrPort, err error) {
	data = make([]byte, 5000)
	err = s.await(false, deadline, func(fd int) error {
		n, peer, err := unix.Recvfrom(fd, data, 0)
		if err == nil {
			data, from = data[:n], addrPort(peer)
		}
		return err
	})
	return data, from, err
}

// name returns the result of getsockname or getpeername. It is not valid if that fails.
func (s *socket) name(get func(fd int) (unix.Sockaddr, error)) (name netip.AddrPort) {
	_ = s.call(func(fd int) error { // the result shows it
		a, err := get(fd)
		name = addrPort(a)
		return err
	})
	return name
}

func (s *socket) shutdown() error {
	return s.call(func(fd int) error { return unix.Shutdown(fd, unix.SHUT_WR) })
}

func (s *socket) reset() error {
	err := s.call(func(fd int) error {
		return unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
	})
	return errors.Join(err, s.Close())
}
