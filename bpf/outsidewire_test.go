package bpf

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// arrives sends a frame and returns the result at the hook before a container.
func (n *node) arrives(t *testing.T, from *testns.NS, link string, f frame) string {
	t.Helper()
	before := n.counters()
	send(t, from, link, f)
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		now := n.counters()
		maps.DeleteFunc(now, func(name string, packets uint64) bool {
			return packets == before[name] || !strings.HasSuffix(name, " ingress") || name == counterName(abi.Multicast, abi.Ingress) || name == counterName(abi.NeighbourUnhandled, abi.Ingress)
		})
		for name := range now {
			return name
		}
	}
	t.Fatalf("%+v did not arrive", f)
	return ""
}

// TestWireFromOutside: whatever source address a packet from outside has, it does not count
// as a packet from the host or from a container. That is also true if the kernel does not
// check source addresses.
func TestWireFromOutside(t *testing.T) {
	n := newNode(t)
	out := n.outside(t)
	var uplink netlink.Link
	do(t, n.ns, func() (err error) {
		uplink, err = netlink.LinkByName("uplink")
		for _, a := range []netip.Addr{n.b.v4, n.b.v6} { // otherwise the host would ask for it
			err = errors.Join(err, netlink.NeighSet(&netlink.Neigh{LinkIndex: n.b.index(), IP: a.AsSlice(), HardwareAddr: n.b.mac[:], State: netlink.NUD_PERMANENT}))
		}
		// The host checks no source, so that every forged packet reaches the programs.
		for file, value := range map[string]string{"all/rp_filter": "0", "uplink/rp_filter": "0", "uplink/accept_local": "1"} {
			err = errors.Join(err, os.WriteFile("/proc/sys/net/ipv4/conf/"+file, []byte(value), 0))
		}
		return err
	})
	// There must be a listener, or the container would answer each packet with an error.
	var server *net.UDPConn
	do(t, n.pods[1], func() (err error) { server, err = net.ListenUDP("udp", &net.UDPAddr{Port: 80}); return err })
	defer server.Close()
	host, pods, world4, world6 := uint64(abi.IdentityHost), uint64(abi.ClassPod), uint64(abi.IdentityWorldIPv4), uint64(abi.IdentityWorldIPv6)
	var (
		passes  = counterName(abi.Forwarded, abi.Ingress)
		denied  = counterName(abi.PolicyDefaultDeny, abi.Ingress)
		spoofed = counterName(abi.SpoofedAddress, abi.Ingress)
	)
	families(t, func(t *testing.T, v family) {
		fromOutside := func(src netip.Addr, port uint16) frame {
			f := v.in(src, n.b, udp, port, 80, 0)
			f.srcMAC, f.dstMAC = mac{2, 0, 0, 0, 0, 9}, mac(uplink.Attrs().HardwareAddr)
			return f
		}
		expect := func(what, got, want string) {
			t.Helper()
			if got != want {
				t.Errorf("%s: %s, want %s", what, got, want)
			}
		}
		n.enforce(&n.b, abi.Ingress, allow(host, udp, 80), allow(pods, udp, 80))
		expect("the host", n.arrives(t, n.ns, "b", v.in(v.host, n.b, udp, 1, 80, 0)), passes)
		expect("the host's next packet", n.arrives(t, n.ns, "b", v.in(v.host, n.b, udp, 1, 80, 0)), passes)
		expect("outside, in the host's flow", n.arrives(t, out, "out", fromOutside(v.host, 1)), spoofed)
		expect("the host, after that", n.arrives(t, n.ns, "b", v.in(v.host, n.b, udp, 1, 80, 0)), passes)
		expect("outside, as the host", n.arrives(t, out, "out", fromOutside(v.host, 2)), denied)
		expect("outside, as another container", n.arrives(t, out, "out", fromOutside(v.of(n.a), 1)), spoofed)
		expect("outside, as the container itself", n.arrives(t, out, "out", fromOutside(v.of(n.b), 1)), spoofed)
		n.from(n.a, v.out(n.a, v.of(n.b), udp, 3, 80, 0)).accepted(t, redirected, abi.Egress, abi.Ingress)
		expect("outside, in another container's flow", n.arrives(t, out, "out", fromOutside(v.of(n.a), 3)), spoofed)

		// The host sends the beginning of a datagram, and somebody outside sends its end.
		whole := v.in(v.host, n.b, udp, 1, 80, 0)
		whole.payload = make([]byte, 200)
		parts := whole.split(77, 0, 128)
		expect("a first fragment of the host", n.arrives(t, n.ns, "b", parts[0]), passes)
		parts[1].dstMAC = mac(uplink.Attrs().HardwareAddr)
		expect("the rest, from outside", n.arrives(t, out, "out", parts[1]), counterName(abi.FragmentHeld, abi.Ingress))

		// The host masquerades forwarded packets. So they come from the world, and pass if
		// policy allows that. Replies are translated back.
		n.enforce(&n.b, abi.Ingress, allow(world4, udp, 80), allow(world6, udp, 80))
		expect("outside, as the host, where the world may enter", n.arrives(t, out, "out", fromOutside(v.host, 4)), passes)
		n.from(n.b, v.out(n.b, v.host, udp, 80, 4, 0)).accepted(t, passed, abi.Egress)
		n.enforce(&n.b, abi.Ingress, allow(host, udp, 80))
		n.from(n.b, v.out(n.b, v.host, udp, 80, 4, 0)).refused(t, abi.PolicyRevoked, abi.Ingress)
	})
}
