package testns

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// WantMTU returns an error unless a socket learns this MTU for the default route. family is any address of the route's
// family. It sends nothing.
func WantMTU(ns *NS, family netip.Addr, want int) error {
	to, level, option := "203.0.113.254:9", unix.SOL_IP, unix.IP_MTU
	if family.Is6() {
		to, level, option = "[2001:db8:ffff::fe]:9", unix.SOL_IPV6, unix.IPV6_MTU
	}
	return ns.Do(func() error {
		conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to)))
		if err != nil {
			return err
		}
		defer conn.Close()
		raw, err := conn.SyscallConn()
		if err != nil {
			return err
		}
		var got int
		var failed error
		err = raw.Control(func(fd uintptr) { got, failed = unix.GetsockoptInt(int(fd), level, option) })
		if err := errors.Join(err, failed); err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("the MTU to %s is %d, want %d", to, got, want)
		}
		return nil
	})
}
