package matrix

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// place is where a client or a server runs.
type place struct {
	ns     *testns.NS
	cgroup *testns.Cgroup // nil: no program of a node sees its sockets
	addr   netip.Addr     // the address to bind; zero: the kernel chooses
}

// moving is held while a socket is made. A socket stays in the cgroup in which the whole process was at that
// time.
var moving sync.Mutex

// socket makes a socket, and binds it if the place has an address. ready connects it, or lets it listen.
func (p place) socket(protocol value, family netip.Addr, port uint16, ready func(fd int) error) (*os.File, error) {
	domain, kind := unix.AF_INET6, unix.SOCK_STREAM
	if family.Is4() {
		domain = unix.AF_INET
	}
	if protocol == udp {
		kind = unix.SOCK_DGRAM
	}
	var fd int
	open := func() error {
		return p.ns.Do(func() (err error) {
			fd, err = unix.Socket(domain, kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
			return err
		})
	}
	var err error
	moving.Lock()
	if p.cgroup == nil {
		err = open()
	} else {
		syscall.ForkLock.RLock() // no process of another topology may start in this cgroup
		err = p.cgroup.Do(open)
		syscall.ForkLock.RUnlock()
	}
	moving.Unlock()
	if err != nil {
		return nil, err
	}
	if p.addr.IsValid() {
		reuse := min(int(port), 1) // with it, Linux may choose one port for two UDP clients
		err = errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, reuse),
			unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1), // connect can take a port in TIME_WAIT
			unix.Bind(fd, sockaddr(netip.AddrPortFrom(p.addr, port))))
	}
	if err == nil {
		err = ready(fd)
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "socket"), nil
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is4() {
		return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}

// dial begins to connect; the first write waits for the handshake. The connection is closed when ctx ends.
func (p place) dial(ctx context.Context, protocol value, to netip.AddrPort) (net.Conn, error) {
	file, err := p.socket(protocol, to.Addr(), 0, func(fd int) error {
		if err := unix.Connect(fd, sockaddr(to)); !errors.Is(err, unix.EINPROGRESS) {
			return err
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	defer file.Close()
	conn, err := net.FileConn(file)
	if err == nil {
		context.AfterFunc(ctx, func() { _ = conn.Close() })
	}
	return conn, err
}

func (p place) listenTCP(port uint16) (net.Listener, error) {
	file, err := p.socket(tcp, p.addr, port, func(fd int) error { return unix.Listen(fd, 16) })
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return net.FileListener(file)
}

func (p place) listenUDP(port uint16) (net.PacketConn, error) {
	file, err := p.socket(udp, p.addr, port, func(int) error { return nil })
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return net.FilePacketConn(file)
}
