package probe

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/projections"
)

// Services connects to a service of the cluster, as a process of the node does. The programs choose a backend, and then
// put the probe's own socket in its place.
type Services struct {
	// Tables returns the tables in force.
	Tables func() *projections.Tables
	// Translated reports whether the programs at the socket serve this process.
	Translated func() bool
	Logger     *slog.Logger

	rounds
}

// Check returns the error of the probes, if several in a row were lost, and whether the last one has passed.
func (s *Services) Check() (passed bool, err error) {
	names, lost, err := s.result()
	return len(names) > 0 && lost == 0, err
}

// Run probes until ctx ends.
func (s *Services) Run(ctx context.Context) {
	for range timing.Every(ctx, proxiesEvery) {
		var names []string
		var err error
		if to, protocol, ok := pickService(s.Tables()); ok && s.Translated() {
			names, err = []string{to.String()}, askService(ctx, to, protocol)
		}
		if errors.Is(err, unix.EADDRNOTAVAIL) { // the loopback has no address of this family
			names, err = nil, nil
		}
		if err != nil {
			err = fmt.Errorf("a connection to the service at %s fails: %w; probably another program at the cgroup changes or refuses it, "+
				"and `bpftool cgroup tree` lists them", names[0], err)
		}
		if ctx.Err() == nil && s.note(names, err) {
			s.Logger.Error("probes of a service fail", "error", err)
		}
	}
}

// pickService returns a frontend that has a backend for new connections. It looks at a few backends only.
func pickService(t *projections.Tables) (to netip.AddrPort, protocol uint8, ok bool) {
	const enough = 256
	sets, seen := map[uint64]bool{}, 0
	for row := range projections.BackendMap.In(t).All() {
		if decode[abi.BackendValue](row.Value).Tier != abi.TierKept {
			sets[decode[abi.BackendKey](row.Key).Set] = true
		}
		seen++
		if seen == enough {
			break
		}
	}
	if len(sets) == 0 {
		return to, 0, false
	}
	for row := range projections.FrontendMap.In(t).All() {
		k := decode[abi.FrontendKey](row.Key)
		canProbe := k.Scope != abi.ScopeOutside && !k.Addr.Addr().IsUnspecified() && networks[k.Protocol] != ""
		if canProbe && sets[decode[abi.FrontendValue](row.Value).Set] {
			return netip.AddrPortFrom(k.Addr.Addr(), binary.BigEndian.Uint16(k.PortBE[:])), k.Protocol, true
		}
	}
	return to, 0, false
}

// decode returns the key or value that a table holds as bytes.
func decode[T any](stored string) (value T) {
	_, _ = binary.Decode([]byte(stored), binary.LittleEndian, &value) // the table has encoded it from a T
	return value
}

var networks = map[uint8]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp"}

// askService sends a byte to a service, and waits until it comes back. The socket is bound to the loopback, so nothing
// leaves the node if the programs do not run.
func askService(ctx context.Context, to netip.AddrPort, protocol uint8) error {
	ctx, cancel := context.WithTimeout(ctx, proxiesWait)
	defer cancel()
	var local unix.Sockaddr = &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}
	if to.Addr().Is6() {
		local = &unix.SockaddrInet6{Addr: netip.IPv6Loopback().As16()}
	}
	dialer := net.Dialer{Control: func(network, address string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) { failed = errors.Join(unix.BindToDevice(int(fd), "lo"), unix.Bind(int(fd), local)) })
		return errors.Join(err, failed, hostnet.Mark(abi.MarkProbe)(network, address, c))
	}}
	c, err := dialer.DialContext(ctx, networks[protocol], to.String())
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // all is read
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	message := []byte{'v'}
	if _, err = c.Write(message); err == nil {
		_, err = io.ReadFull(c, message)
	}
	if err != nil {
		return errNoAnswer
	}
	return nil
}
