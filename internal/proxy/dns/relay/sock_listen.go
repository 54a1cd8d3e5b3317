package relay

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/proxy/redirected"
)

const (
	// receiveBuffer is the size of a socket's receive buffer, enough for some 1,000 questions.
	receiveBuffer = 1 << 20
	// Buffers of a client's TCP connection, in bytes: for a few questions, and for most of the longest
	// answer.
	tcpReceiveBuffer = 16 << 10
	tcpSendBuffer    = 64 << 10
)

// transparent allows a socket to use any address, and sets its mark.
func transparent(fd int, v6 bool, mark uint32) error {
	level, option := unix.SOL_IP, unix.IP_TRANSPARENT
	if v6 {
		level, option = unix.SOL_IPV6, unix.IPV6_TRANSPARENT
	}
	if err := unix.SetsockoptInt(fd, level, option, 1); err != nil {
		return fmt.Errorf("transparent: %w", err)
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(mark)); err != nil {
		return fmt.Errorf("mark: %w", err)
	}
	return nil
}

// listener sets up a socket to receive packets for any address, but only those that our BPF programs
// redirect. Accepted connections have the same settings.
func listener(fd int, v6 bool, mark uint32) error {
	if err := transparent(fd, v6, mark|abi.MarkAnswers); err != nil {
		return err
	}
	return redirected.Only(fd)
}

// ListenUDP returns a non-blocking socket for datagrams that our BPF programs redirect. It also reports each
// datagram's original destination. Port 0 means a free one.
func ListenUDP(addr netip.Addr, port uint16, mark uint32) (fd int, err error) {
	family, v6 := unix.AF_INET, addr.Is6()
	if v6 {
		family = unix.AF_INET6
	}
	fd, err = unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("UDP socket: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("UDP listener, port %d: %w", port, err), unix.Close(fd))
			fd = -1
		}
	}()
	if err := listener(fd, v6, mark); err != nil {
		return fd, err
	}
	level, option := unix.SOL_IP, unix.IP_RECVORIGDSTADDR
	if v6 {
		if err := unix.SetsockoptInt(fd, unix.SOL_IPV6, unix.IPV6_V6ONLY, 1); err != nil {
			return fd, fmt.Errorf("IPv6 only: %w", err)
		}
		level, option = unix.SOL_IPV6, unix.IPV6_RECVORIGDSTADDR
	}
	if err := unix.SetsockoptInt(fd, level, option, 1); err != nil {
		return fd, fmt.Errorf("original destination: %w", err)
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, receiveBuffer); err != nil {
		return fd, fmt.Errorf("receive buffer: %w", err)
	}
	return fd, unix.Bind(fd, sockaddr(netip.AddrPortFrom(addr, port)))
}

// ListenTCP returns a listener for connections that our BPF programs redirect. Their local address is the one
// to which the client connected. Port 0 means a free one.
func ListenTCP(ctx context.Context, addr netip.Addr, port uint16, mark uint32) (*net.TCPListener, error) {
	lc := net.ListenConfig{Control: control(func(fd int) error {
		if err := listener(fd, addr.Is6(), mark); err != nil {
			return err
		}
		// Accepted connections inherit the buffer sizes. They are small, so that a client that does not read,
		// or sends incomplete questions, uses little kernel memory.
		return errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, tcpReceiveBuffer),
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, tcpSendBuffer))
	})}
	lc.SetMultipathTCP(false)
	network := "tcp4"
	if addr.Is6() {
		network = "tcp6"
	}
	l, err := lc.Listen(ctx, network, netip.AddrPortFrom(addr, port).String())
	if err != nil {
		return nil, fmt.Errorf("TCP listener: %w", err)
	}
	return l.(*net.TCPListener), nil
}

// control returns a net.ListenConfig.Control function that calls setUp for each socket.
func control(setUp func(fd int) error) func(network, address string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var serr error
		if err := c.Control(func(fd uintptr) { serr = setUp(int(fd)) }); err != nil {
			return err
		}
		return serr
	}
}

// Drops returns how many packets the kernel has dropped because a socket was full.
func Drops(fd int) (uint32, error) {
	const drops = 8 // SK_MEMINFO_DROPS
	b := make([]byte, 4*(drops+1))
	size := uint32(len(b))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_MEMINFO, uintptr(unsafe.Pointer(&b[0])), uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return 0, errno
	}
	return binary.NativeEndian.Uint32(b[4*drops:]), nil
}

// SocketPort returns the port of a socket.
func SocketPort(fd int) (uint16, error) {
	sa, err := unix.Getsockname(fd)
	if err != nil {
		return 0, fmt.Errorf("socket name: %w", err)
	}
	switch sa := sa.(type) {
	case *unix.SockaddrInet4:
		return uint16(sa.Port), nil
	case *unix.SockaddrInet6:
		return uint16(sa.Port), nil
	}
	return 0, fmt.Errorf("socket name: %T", sa)
}

// DialUDP returns a non-blocking socket to a server, from a container's address and a random free port.
func DialUDP(from netip.Addr, server netip.AddrPort, mark uint32) (fd int, err error) {
	family := unix.AF_INET
	if from.Is6() {
		family = unix.AF_INET6
	}
	fd, err = unix.Socket(family, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("UDP socket: %w", err)
	}
	err = transparent(fd, from.Is6(), mark)
	if err == nil {
		err = unix.Bind(fd, sockaddr(netip.AddrPortFrom(from, 0)))
	}
	if err == nil {
		err = unix.Connect(fd, sockaddr(server))
	}
	if err != nil {
		return -1, errors.Join(fmt.Errorf("UDP socket from %s to %s: %w", from, server, err), unix.Close(fd))
	}
	return fd, nil
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is4() {
		return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}
