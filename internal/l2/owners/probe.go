package owners

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/x/echo"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// probeRound is the time between two probes of a machine that has not answered.
	probeRound = 100 * time.Millisecond
	// probeRounds is how many probes a machine must leave unanswered. Rounds are counted, not time: a pause of the
	// process that probes then uses up only one.
	probeRounds = 4
	// probeStep is the time between two looks for an answer. A connection is tried one step after the ping. Connections to
	// a frozen agent stay in its queue, and when that is full the kernel stops answering.
	probeStep = 20 * time.Millisecond
)

// probeMachine reports whether the kernel at "HOST:PORT" answers a ping, or accepts or refuses a connection. That needs
// no agent there. An answer to an earlier round counts too.
//
// One goroutine sends, and then asks its own kernel for answers. Other goroutines could wait for a processor until all
// rounds are over.
func probeMachine(ctx context.Context, address string, rounds int) bool {
	return probeAddresses(ctx, resolve(ctx, address), rounds)
}

func probeAddresses(ctx context.Context, targets []netip.AddrPort, rounds int) bool {
	var lines []*echo.Line
	var knocks []knock
	defer func() {
		for _, l := range lines {
			l.Close()
		}
		for _, k := range knocks {
			k.close()
		}
	}()
	for _, to := range targets {
		if l, err := echo.Dial(ctx, to.Addr()); err == nil { // otherwise connections must do
			lines = append(lines, l)
		}
	}
	const steps = int(probeRound / probeStep)
	for step := range rounds * steps {
		switch step % steps {
		case 0:
			for _, l := range lines {
				_ = l.Send() // without a route, the machine does not answer
			}
		case 1:
			for _, to := range targets {
				if k, err := newKnock(to); err == nil { // else the pings must do
					knocks = append(knocks, k)
					if k.answered() {
						return true
					}
				}
			}
		}
		if !timing.Sleep(ctx, probeStep) {
			return false
		}
		if slices.ContainsFunc(lines, (*echo.Line).Answered) || slices.ContainsFunc(knocks, knock.answered) {
			return true
		}
	}
	return false
}

// resolve returns the addresses of "HOST:PORT"; none if it is invalid or unknown.
func resolve(ctx context.Context, address string) (all []netip.AddrPort) {
	if at, err := netip.ParseAddrPort(address); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(at.Addr().Unmap(), at.Port())}
	}
	host, service, _ := net.SplitHostPort(address) // then the port is invalid
	port, err := strconv.ParseUint(service, 10, 16)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeRounds*probeRound)
	defer cancel()
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // the name of a dead machine may be gone
	for _, a := range addrs {
		all = append(all, netip.AddrPortFrom(a.Unmap(), uint16(port)))
	}
	return all
}

// knock is a TCP connection for which nobody waits.
type knock struct {
	fd int
	to unix.Sockaddr
}

func newKnock(to netip.AddrPort) (k knock, err error) {
	family := unix.AF_INET
	if to.Addr().Is4() {
		k.to = &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}
	} else {
		six := &unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())}
		if zone := to.Addr().Zone(); zone != "" {
			link, err := net.InterfaceByName(zone)
			if err != nil {
				return k, err
			}
			six.ZoneId = uint32(link.Index)
		}
		family, k.to = unix.AF_INET6, six
	}
	k.fd, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	return k, err
}

// answered reports whether the connection was accepted or refused. The first call begins it.
func (k knock) answered() bool {
	err := unix.Connect(k.fd, k.to)
	return err == nil || errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.ECONNRESET)
}

func (k knock) close() {
	// without it, the socket only stays a minute longer
	_ = unix.SetsockoptLinger(k.fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}) // only an optimisation
	unix.Close(k.fd)
}

// probeBackend reports whether a backend accepts a connection.
func probeBackend(ctx context.Context, backend netip.AddrPort) bool {
	return service.HealthProbe(ctx, service.HealthTarget{Addr: backend}) == nil
}
