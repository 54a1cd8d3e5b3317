package dataplane

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/policy"
)

// The node drops what goes to port 81, and what comes from port 82. The pod itself drops what goes to port 80.
func TestDropsOfTheNodesFirewallAreEvents(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.start(nil, "a")
	a := w.pods["a"]
	servers := []netip.Addr{gateways.Gateway4, gateways.Gateway6}
	w.serve(w.node, 82, servers...)
	w.shell(`nft 'table inet hardening {
		chain in { type filter hook input priority 0; th dport 81 drop; }
		chain out { type filter hook postrouting priority 0; tcp sport 82 drop; }
	}'`)
	_, err := a.ns.Output(t.Context(), "nft", `table inet own { chain out { type filter hook postrouting priority 0; tcp dport 80 drop; }; }`)
	w.check(err)
	watch, err := w.WatchNetfilter()
	w.check(err)
	defer func() { w.check(watch.Close()) }()

	type connection struct {
		protocol uint8
		to       netip.AddrPort
	}
	missing := map[connection]bool{}
	for _, server := range servers {
		for _, c := range []connection{
			{policy.ProtoTCP, netip.AddrPortFrom(server, 80)},
			{policy.ProtoTCP, netip.AddrPortFrom(server, 81)},
			{policy.ProtoUDP, netip.AddrPortFrom(server, 81)},
			{policy.ProtoTCP, netip.AddrPortFrom(server, 82)},
		} {
			w.check(a.ns.Do(func() error { return sendFirstPacket(c.protocol, c.to) }))
			if c.to.Port() != 80 {
				missing[c] = true
			}
		}
	}
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	w.check(w.Events(ctx, func(e datapath.Event) error {
		if e.Reason != abi.NodeFirewall {
			return nil
		}
		if !slices.Contains(a.ips(), e.Src) || e.Endpoint != a.id || e.DstPort == 80 {
			t.Errorf("a wrong event: %+v", e)
		}
		delete(missing, connection{e.Protocol, netip.AddrPortFrom(e.Dst, e.DstPort)})
		if len(missing) == 0 {
			stop()
		}
		return nil
	}))
	if len(missing) > 0 {
		t.Errorf("no event for %v", missing)
	}
}

// sendFirstPacket sends a datagram or a SYN, and does not wait long for an answer.
func sendFirstPacket(protocol uint8, to netip.AddrPort) error {
	if protocol == policy.ProtoUDP {
		conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Write([]byte("varve"))
		return err
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).Dial("tcp", to.String())
	if err != nil {
		return nil //nolint:nilerr // the firewall has dropped it
	}
	return conn.Close()
}
