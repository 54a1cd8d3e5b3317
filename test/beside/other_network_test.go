package beside

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// The range has the addresses .2 to .6 for containers.
func TestAddressesOfAnotherNetwork(t *testing.T) {
	t.Parallel()
	k := testcluster.NewKit(t)
	n1 := k.AddMachine("n1")
	// A new node would refuse this range beside the bridge.
	k.Start(n1, "--ipv4-range=10.9.0.0/29", "--ipv6-range=fd00:9::/64", "--dns-proxy=off", "--bpf-lb-sock=false")
	k.IP(n1.NS, "link add cni0 up type bridge", "address add 10.9.0.1/29 dev cni0")
	connect := func(name string, last int, hostSide ...string) {
		ns := k.NewNS(name)
		k.IP(n1.NS, fmt.Sprintf("link add %s up type veth peer name eth0 netns %s", name, ns.Path()))
		k.IP(n1.NS, hostSide...)
		k.IP(ns, "link set eth0 up", fmt.Sprintf("address add 10.9.0.%d/29 dev eth0", last),
			fmt.Sprintf("address add fd00:9::%d/64 dev eth0 nodad", last))
	}
	want := func(name string, ipv4, ipv6 int) {
		t.Helper()
		c := k.Connect(n1, name, name)
		if got, want := fmt.Sprint(c.Addrs()), fmt.Sprintf("[10.9.0.%d fd00:9::%d]", ipv4, ipv6); got != want {
			t.Fatalf("%s has %s, want %s", name, got, want)
		}
	}
	connect("bridged", 2, "link set bridged master cni0")
	k.IP(n1.NS, "route add blackhole 10.9.0.2/31")
	k.Restart(n1)
	want("a", 4, 3)

	connect("routed", 5, "route add 10.9.0.5/32 dev routed")
	want("b", 6, 4)
	want("c", 3, 6) // only now the address that the other network routes

	k.IP(n1.NS, "link delete bridged")
	connect("late", 4, "link set late master cni0")
	want("d", 2, 7)

	k.Restart(n1)
	k.Eventually("the status names the shared address", func(ctx context.Context) error {
		status, err := n1.Status(ctx)
		if err == nil && !strings.Contains(status.String(), "default/a and the container behind late both have") {
			err = fmt.Errorf("the checks are %v", status.GetChecks())
		}
		return err
	})
}

// After flannel, the old pods have addresses in the range that varve uses.
func TestContainersOfAnotherNetworkKeepWorking(t *testing.T) {
	t.Parallel()
	const port, patience, silence = 80, 2 * time.Second, 300 * time.Millisecond
	k := testcluster.NewKit(t)
	n1, outside := k.AddMachine("n1"), k.AddMachine("outside")
	k.Must(n1.Forward()) // as the other network does
	// A new node would refuse these ranges beside the bridge.
	k.Start(n1, "--ipv4-range=10.9.0.0/24", "--ipv6-range=fd00:9::/64", "--dns-proxy=off", "--bpf-lb-sock=false")
	old := &testcluster.Container{NS: k.NewNS("old"), IPv4: netip.MustParseAddr("10.9.0.2"), IPv6: netip.MustParseAddr("fd00:9::2")}
	k.IP(n1.NS, "link add cni0 up type bridge", "address add 10.9.0.1/24 dev cni0", "address add fd00:9::1/64 dev cni0 nodad",
		"link add old up master cni0 type veth peer name eth0 netns "+old.Path(), "address add 2001:db8::1/64 dev eth0 nodad")
	k.IP(old.NS, "link set eth0 up", "address add 10.9.0.2/24 dev eth0", "address add fd00:9::2/64 dev eth0 nodad",
		"route add default via 10.9.0.1", "route add default via fd00:9::1")
	k.IP(outside.NS, "address add 2001:db8::2/64 dev eth0 nodad")
	hostAddrs := []netip.Addr{n1.Addr, netip.MustParseAddr("2001:db8::1")}
	outsideAddrs := []netip.Addr{outside.Addr, netip.MustParseAddr("2001:db8::2")}
	n1.Agent.Stop()
	k.Restart(n1)
	web := k.Connect(n1, "web", "web")
	k.Sh(n1.NS, "echo 1 >/proc/sys/net/ipv4/conf/cni0/proxy_arp") // as the manual says
	k.Echo(old.NS, port, old.Addrs()...)
	k.Echo(outside.NS, port, outsideAddrs...)
	k.Echo(n1.NS, port, hostAddrs...)

	for _, way := range []struct {
		from *testns.NS
		to   []netip.Addr
	}{{n1.NS, old.Addrs()}, {old.NS, hostAddrs}, {old.NS, outsideAddrs}, {web.NS, []netip.Addr{old.IPv4}}} {
		for _, to := range way.to {
			k.Eventually(fmt.Sprintf("%s reaches %s", way.from.Name(), to), func(context.Context) error {
				return way.from.ExchangeTCP(netip.AddrPortFrom(to, port), patience)
			})
		}
	}

	arrives := func(from *testns.NS, source, to netip.Addr, wait time.Duration) bool {
		var listener *net.UDPConn
		k.Must(n1.NS.Do(func() (err error) {
			listener, err = net.ListenUDP("udp", &net.UDPAddr{IP: to.AsSlice(), Port: port + 1})
			return err
		}))
		defer listener.Close()
		k.Must(from.Do(func() error {
			conn, err := net.DialUDP("udp", &net.UDPAddr{IP: source.AsSlice()}, &net.UDPAddr{IP: to.AsSlice(), Port: port + 1})
			if err != nil {
				return err
			}
			_, err = conn.Write([]byte("x"))
			return errors.Join(err, conn.Close())
		}))
		k.Must(listener.SetReadDeadline(time.Now().Add(wait)))
		_, err := listener.Read(make([]byte, 1))
		return err == nil
	}
	k.Sh(n1.NS, "for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$f; done") // else the kernel would drop them, too
	for i, to := range hostAddrs {
		if !arrives(old.NS, old.Addrs()[i], to, patience) {
			t.Fatalf("the old container does not reach %s from its own address", to)
		}
		for _, forger := range []struct {
			ns     *testns.NS
			source netip.Addr
		}{{old.NS, web.Addrs()[i]}, {outside.NS, web.Addrs()[i]}, {outside.NS, old.Addrs()[i]}} {
			k.IP(forger.ns, "link set lo up", fmt.Sprintf("address add %s dev lo nodad", forger.source))
			if arrives(forger.ns, forger.source, to, silence) {
				t.Errorf("the node accepts the source %s from %s", forger.source, forger.ns.Name())
			}
		}
	}
}
