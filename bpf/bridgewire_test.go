package bpf

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// hostRules has what matters of the agent's table, and drops invalid packets as kube-proxy does.
const hostRules = `table inet t {
	chain raw { type filter hook prerouting priority raw; meta mark & 0xf00 == 0x900 notrack; }
	chain forward { type filter hook forward priority 0; ct state invalid drop; }
	chain input { type filter hook input priority 0; meta l4proto tcp ct state invalid drop; }
	chain leaving { type nat hook postrouting priority srcnat; iifname b masquerade; }
}`

// The uplink is a bridge, and netfilter tracks packets at its port, before they are translated.
func TestWireBridgeWithNetfilter(t *testing.T) {
	s := newSite(t)
	if _, err := os.Stat("/proc/sys/net/bridge"); err != nil {
		runIn(t, s.ns, "modprobe br_netfilter")
	}
	port := s.link(t, "uplink")
	do(t, s.ns, func() error { return s.o.DetachUplink(port.Index) })
	runIn(t, s.ns, "ip link add %[1]s address %[2]s type bridge mcast_snooping 0 nf_call_iptables 1 nf_call_ip6tables 1; "+upAtOnce+
		"; ip route flush dev uplink; ip -6 route flush dev uplink; ip address flush dev uplink; ip link set uplink master br0; nft '%[3]s'",
		"br0", port.HardwareAddr, hostRules)
	for six, client := range map[bool]netip.Addr{false: outside4, true: outside6} {
		runIn(t, s.ns, "ip address add %s dev br0; ip route add %s dev br0; ip route add %s dev br0", here[six], there[six], client)
	}
	s.attach(t, "br0")
	ranges, _ := s.uplinks.Masquerade()
	next := uint16(30000)
	for _, encrypted := range []uint32{0, 1} { // with 1, packets for containers pass the host's stack too
		if err := s.o.SetFraming(abi.Framing{Encrypted: encrypted}); err != nil {
			t.Fatal(err)
		}
		families(t, func(t *testing.T, v family) {
			six, client := v.host.Is6(), netip.AddrPortFrom(v.outside, 0)
			for _, place := range s.places(v) {
				t.Run(place.name, func(t *testing.T) {
					echo, server := echoes(t, place.ns, place.addr), listenIn(t, place.ns, netip.AddrPortFrom(place.addr, 0))
					for _, at := range []netip.Addr{balancer[six], here[six]} {
						next += 2
						for protocol := range networks {
							conn := dialFrom(t, s.out, protocol, client, s.serve(t, abi.ScopeOutside, protocol, at, next, place.flags, echo))
							allSay(t, fmt.Sprint("encrypted ", encrypted), conn, conn)
						}
						conn := dialFrom(t, s.out, udp, client, s.serve(t, abi.ScopeOutside, udp, at, next+1, place.flags, addressOf(server)))
						for _, text := range []string{strings.Repeat("long", 1000), "short"} {
							sendText(t, conn, text)
							if _, err := server.WriteToUDPAddrPort([]byte(text), expectText(t, server, text)); err != nil {
								t.Fatal(err)
							}
							expectText(t, conn, text)
						}
					}
				})
			}
			t.Run("masquerade", func(t *testing.T) {
				s.put(ranges, abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(v.of(s.a))}, uint32(abi.MasqueradeFrom))
				echo := echoes(t, s.out, there[six])
				for i, p := range []pod{s.a, s.b} { // by the programs, and by nftables
					conn := dialFrom(t, s.pods[i], unix.IPPROTO_TCP, netip.AddrPortFrom(v.of(p), 0), echo)
					allSay(t, "from a container", conn, conn)
				}
			})
		})
	}
}
