package matrix

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// The network of a topology. Each node has a default route to the router.
//
//	here ----+                  +---- tun0 of here
//	there ---+-- switch -- router --- tun0 of there
//	far -----+                  +---- outside

// dual has an IPv4 and an IPv6 address.
type dual [2]netip.Addr

func parseDual(v4, v6 string) dual { return dual{netip.MustParseAddr(v4), netip.MustParseAddr(v6)} }

// numbered fills a number into two addresses.
func numbered(v4, v6 string, n int) dual { return parseDual(fmt.Sprintf(v4, n), fmt.Sprintf(v6, n)) }

func onSwitch(machine int) dual { return numbered("192.0.2.%d", "2001:db8::%d", machine) }
func onTun(machine int) dual    { return numbered("198.51.100.%d", "2001:db8:7::%d", machine) }

var (
	routerAddrs       = onSwitch(4)
	loadBalancerAddrs = parseDual("203.0.113.80", "2001:db8:80::80")
)

// smallMTU is less than the MTU of containers in any mode.
const smallMTU = 1300

// outsideRange returns addresses of the machine outside. The range decides on the link over which nodes reach
// them, and whether the router forwards only small packets to them.
func outsideRange(family int, overTun, small bool) netip.Prefix {
	n := 0
	if overTun {
		n += 2
	}
	if small {
		n++
	}
	a := dual{netip.AddrFrom4([4]byte{198, 18, byte(n << 6)}), netip.MustParseAddr(fmt.Sprintf("2001:db8:18:%d::", n))}
	return netip.PrefixFrom(a[family], [...]int{18, 64}[family])
}

// namespace makes a network namespace whose addresses work at once.
func (w *topology) namespace(name string) *testns.NS {
	w.Helper()
	ns := w.NewNS(string(w.mode) + "-" + name)
	w.sysctl(ns, "ipv6/conf/default/accept_dad", "0")
	return ns
}

func (w *topology) sysctl(ns *testns.NS, name, value string) {
	w.Helper()
	w.Must(ns.Do(func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) }))
}

// ip runs commands of ip(8), which are separated by semicolons.
func (w *topology) ip(ns *testns.NS, format string, args ...any) {
	w.Helper()
	w.Must(runScript(ns, strings.ReplaceAll(fmt.Sprintf(format, args...), ";", "\n"), "ip", "-batch", "-"))
}

// addAddresses gives an interface its addresses, and sets it up.
func (w *topology) addAddresses(ns *testns.NS, link string, a dual) {
	w.Helper()
	w.ip(ns, "address replace %s/24 dev %s; address add %s/64 dev %[2]s nodad; link set %[2]s up; link set lo up", a[0], link, a[1])
}

// route adds a route for each family.
func (w *topology) route(ns *testns.NS, v4, v6 any, via dual) {
	w.Helper()
	w.ip(ns, "route add %s via %s; route add %s via %s", v4, via[0], v6, via[1])
}

// connectOutside makes the router, the machine outside, and the tun links.
func (w *topology) connectOutside() {
	router := w.AddMachine("router")
	w.router, w.outside = router.NS, w.namespace("outside")
	w.makeRouter(w.router)
	w.ip(w.router, "link set eth0 mtu %d", w.linkMTU(w.here))
	w.ip(w.Switch(), "link set %s mtu %d", router.Port(), w.linkMTU(w.here))
	w.addAddresses(w.router, "eth0", routerAddrs)
	near, distant := w.link(w.router, "out", w.outside, "eth0", 0)
	w.ip(w.router, "link set out mtu %d", w.linkMTU(nil))
	w.ip(w.outside, "link set eth0 mtu %d", w.linkMTU(nil))
	w.route(w.outside, "0.0.0.0/0", "::/0", near)
	for _, overTun := range []bool{false, true} {
		w.route(w.router, outsideRange(0, overTun, false), outsideRange(1, overTun, false), distant)
		for family, via := range distant {
			w.ip(w.router, "route add %s via %s mtu lock %d", outsideRange(family, overTun, true), via, smallMTU)
		}
	}
	w.connectNodes()
	w.routeAddrs(w.there, loadBalancerAddrs)
	if w.hasTun() {
		w.connectTun(w.here)
		w.connectTun(w.there)
	}
	if w.network == "" {
		return
	}
	w.filterICMP()
	for _, n := range w.nodes() {
		for _, link := range n.uplinks {
			w.taps = append(w.taps, w.openTap(n, link))
		}
	}
}

func (w *topology) hasTun() bool { return w.mode != ipvlan && w.network == "" }

// makeRouter lets a machine forward each packet, and report each error.
func (w *topology) makeRouter(ns *testns.NS) {
	w.sysctl(ns, "ipv4/ip_forward", "1")
	w.sysctl(ns, "ipv6/conf/all/forwarding", "1")
	w.sysctl(ns, "ipv6/conf/default/accept_dad", "0")
	w.sysctl(ns, "ipv4/icmp_ratelimit", "0")
	w.Must(runScript(ns, "for f in /proc/sys/net/ipv4/conf/*; do echo 0 >$f/send_redirects; echo 0 >$f/rp_filter; done", "sh", "-e"))
}

// tunTable is the router's table for packets from the ranges that use the tun links.
const tunTable = 7

// connectTun connects a node to the router, as a VPN does.
func (w *topology) connectTun(n *node) {
	ends := [2]*os.File{w.openTun(n.NS, "tun0"), w.openTun(w.router, n.Name)}
	for i, from := range ends {
		go func() {
			for packet := make([]byte, 1<<16); ; {
				size, err := from.Read(packet)
				if err != nil {
					return
				}
				w.wire.see(packet[:size])
				_, _ = ends[1-i].Write(packet[:size]) // fails while the link is down
			}
		}()
	}
	w.ip(n.NS, "link set tun0 up; address add %s dev tun0; address add %s dev tun0 nodad", n.tunAddrs[0], n.tunAddrs[1])
	w.ip(w.router, "link set %s up; route add %s dev %[1]s; route add %[3]s dev %[1]s", n.Name, n.tunAddrs[0], n.tunAddrs[1])
	// its ICMP errors must pass a source check on tun0
	w.ip(w.router, "address add 198.18.191.254 dev %s; address add 2001:db8:18:3::fffe dev %[1]s nodad", n.Name)
	for family, flag := range []string{"-4", "-6"} {
		for _, small := range []bool{false, true} {
			clients := outsideRange(family, true, small)
			w.ip(n.NS, "route add %s dev tun0", clients)
			if n == w.there {
				w.Must(runScript(w.router, "", "ip", flag, "rule", "add", "from", clients.String(), "table", fmt.Sprint(tunTable)))
			}
		}
	}
	if n == w.there {
		w.routeOverTun(loadBalancerAddrs, n)
	}
}

// routeOverTun makes the router send to a node what clients of the tun links send to these addresses.
func (w *topology) routeOverTun(to dual, n *node) {
	for _, a := range to {
		if a.IsValid() {
			w.ip(w.router, "route add %s dev %s table %d", a, n.Name, tunTable)
		}
	}
}

func (w *topology) openTun(ns *testns.NS, name string) *os.File {
	var fd int
	w.Must(ns.Do(func() error {
		request, err := unix.NewIfreq(name)
		if err != nil {
			return err
		}
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
		if err != nil {
			return fmt.Errorf("/dev/net/tun: %w", err)
		}
		return unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}))
	file := os.NewFile(uintptr(fd), name)
	w.Cleanup(func() { _ = file.Close() })
	return file
}

// addBridge gives a node the network of another plugin: a bridge, routes to that of the other node, and
// masquerade, as flannel has them without a tunnel.
func (w *topology) addBridge(n, other *node) {
	if _, err := os.Stat("/proc/sys/net/bridge"); err != nil { // flannel needs it, and so do host ports on one bridge
		w.Must(runScript(n.NS, "", "modprobe", "br_netfilter"))
	}
	w.ip(n.NS, "link add cni0 address 02:00:00:00:00:01 type bridge")
	w.sysctl(n.NS, "ipv6/conf/cni0/accept_dad", "0")
	w.addAddresses(n.NS, "cni0", onBridge(n, 1))
	theirs, via := onBridge(other, 0), other.addrs
	if w.profile.pluginTunnel {
		w.ip(n.NS, "link add plugin0 mtu %d type vxlan id 1 dstport %d local %s remote %s",
			w.bridgeMTU(n), pluginTunnelPort, n.addrs[0], other.addrs[0])
		w.sysctl(n.NS, "ipv6/conf/plugin0/accept_dad", "0")
		w.addAddresses(n.NS, "plugin0", onPluginTunnel(n))
		via = onPluginTunnel(other)
	}
	w.route(n.NS, netip.PrefixFrom(theirs[0], 24), netip.PrefixFrom(theirs[1], 64), via)
	w.Must(runScript(n.NS, `table inet plugin { chain leaving { type nat hook postrouting priority srcnat
		ip saddr 10.5.0.0/16 ip daddr != 10.5.0.0/16 masquerade
		ip6 saddr fd00:5::/32 ip6 daddr != fd00:5::/32 masquerade
	}; }`, "nft", "-f", "-"))
}

const pluginTunnelPort = 4789

func onPluginTunnel(n *node) dual { return numbered("10.6.0.%d", "fd00:6::%d", n.number) }

// bridgeMTU returns the MTU of the other plugin's containers.
func (w *topology) bridgeMTU(n *node) int {
	if w.profile.pluginTunnel {
		return w.linkMTU(n) - 50 // the headers of VXLAN over IPv4
	}
	return w.linkMTU(n)
}

func onBridge(n *node, host int) dual {
	return numbered(fmt.Sprintf("10.5.%d.%%d", n.number), fmt.Sprintf("fd00:5:%d::%%d", n.number), host)
}

// plugIntoBridge connects a container as the other plugin does.
func (w *topology) plugIntoBridge(n *node, ns *testns.NS, name string, addrs dual) {
	w.ip(n.NS, "link add %s mtu %d type veth peer name eth0 mtu %[2]d netns %s; link set %[1]s master cni0 up",
		name, w.bridgeMTU(n), ns.Path())
	w.addAddresses(ns, "eth0", addrs)
	w.route(ns, "0.0.0.0/0", "::/0", onBridge(n, 1))
}

func runScript(ns *testns.NS, input, program string, args ...string) error {
	cmd := exec.Command(program, args...)
	cmd.Stdin = strings.NewReader(input)
	return ns.Do(func() error {
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s in %s: %w: %s\n%s", cmd, ns.Name(), err, out, input)
		}
		return nil
	})
}
