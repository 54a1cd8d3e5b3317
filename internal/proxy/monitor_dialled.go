//go:build linux

package proxy

import (
	"net/netip"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/policy"
)

// dialledBy returns the Service's address that a client of a proxy has dialled. The proxies see only the backend. The
// address is not valid if the client has dialled the server itself, or if that is not known.
func (x *MonitorEvents) dialledBy(client, server string, protocol uint8) netip.AddrPort {
	if x.cfg.Dialled == nil {
		return netip.AddrPort{}
	}
	src, errSrc := netip.ParseAddrPort(client)
	dst, errDst := netip.ParseAddrPort(server)
	if errSrc != nil || errDst != nil {
		return netip.AddrPort{}
	}
	dialled, err := x.cfg.Dialled(datapath.Opening{Src: src, Dst: dst, Protocol: protocol})
	if err != nil && !x.dialledFailed.Swap(true) {
		x.cfg.Logger.Warn("the flow record lacks the Services of some requests", "error", err)
	}
	return dialled
}

// dialledMemory is how long the Service of a connection is remembered. Later, another connection may have its ports.
const dialledMemory = time.Second

// recentlyDialled spares the requests of a busy connection their system calls.
type recentlyDialled struct {
	since time.Time
	of    map[[2]string]netip.AddrPort // by client and server
}

// find does the same as [MonitorEvents.dialledBy] for a request of a time.
func (d *recentlyDialled) find(x *MonitorEvents, client, server string, at time.Time) netip.AddrPort {
	if d.of == nil || at.Sub(d.since).Abs() >= dialledMemory || len(d.of) >= maxExplained {
		d.since, d.of = at, map[[2]string]netip.AddrPort{}
	}
	connection := [2]string{client, server}
	dialled, known := d.of[connection]
	if !known {
		dialled = x.dialledBy(client, server, policy.ProtoTCP)
		d.of[connection] = dialled
	}
	return dialled
}
