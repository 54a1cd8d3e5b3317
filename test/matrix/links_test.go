package matrix

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// The links of the dimension network. Most networks have those of network_test.go. Two have others:
//
//	mixed-mtus:   here --9000-- switch --9000-- router --1500-- there
//	                                              +-----1500-- outside
//
//	two-routers:  here, there == leaf1, leaf2 == router -- outside

const (
	ethernetMTU = 1500
	jumboMTU    = 9000
)

// hop is a router's next hop towards a node.
type hop struct {
	router *testns.NS
	via    []dual // several: ECMP
}

// linkMTU returns the MTU of a node's links. nil stands for the machine outside.
func (w *topology) linkMTU(n *node) int {
	switch {
	case w.network == mtu1280:
		return 1280
	case w.network == mtu1450:
		return 1450
	case w.network == mtu9000, w.network == mixedMTUs && n == w.here:
		return jumboMTU
	}
	return ethernetMTU
}

// isRouted reports whether there are routers between the nodes.
func (w *topology) isRouted() bool { return w.network == mixedMTUs || w.network == twoRouters }

// connectNodes gives the nodes their addresses and their way to the router.
func (w *topology) connectNodes() {
	if w.network == twoRouters {
		w.connectByLeaves()
		return
	}
	for _, n := range w.nodes() {
		gateway := routerAddrs
		n.uplinks = []string{demo.LANUplink}
		if w.network == mixedMTUs && n == w.there {
			w.ip(n.NS, "link delete %s", demo.LANUplink)
			gateway, n.addrs = w.link(w.router, n.Name, n.NS, demo.LANUplink, 1)
			n.Addr = n.addrs[0]
		} else {
			w.ip(n.NS, "link set %s mtu %d", demo.LANUplink, w.linkMTU(n))
			w.ip(w.Switch(), "link set %s mtu %d", n.Port(), w.linkMTU(n))
			w.addAddresses(n.NS, demo.LANUplink, n.addrs)
		}
		w.route(n.NS, "0.0.0.0/0", "::/0", gateway)
		n.hops = []hop{{w.router, []dual{n.addrs}}}
	}
}

// link connects two machines by a wire with its own subnet, and returns their addresses.
func (w *topology) link(a *testns.NS, aLink string, b *testns.NS, bLink string, subnet int) (ofA, ofB dual) {
	ofA = numbered("198.19.%d.1", "2001:db8:19:%d::1", subnet)
	ofB = numbered("198.19.%d.2", "2001:db8:19:%d::2", subnet)
	w.Wire(a, aLink, b, bLink)
	w.sysctl(a, "ipv6/conf/"+aLink+"/accept_dad", "0")
	w.sysctl(b, "ipv6/conf/"+bLink+"/accept_dad", "0")
	w.addAddresses(a, aLink, ofA)
	w.addAddresses(b, bLink, ofB)
	return ofA, ofB
}

// connectByLeaves gives each node an uplink to each of two routers, and puts its addresses on its loopback interface.
func (w *topology) connectByLeaves() {
	var leaves []dual
	gateways := map[*node][]dual{}
	for _, n := range w.nodes() {
		w.ip(n.NS, "link delete %s; link set lo up; address add %s dev lo; address add %s dev lo", demo.LANUplink, n.addrs[0], n.addrs[1])
	}
	for i := range 2 {
		name, uplink := fmt.Sprint("leaf", i+1), fmt.Sprint("eth", i)
		leaf := w.namespace(name)
		w.makeRouter(leaf)
		up, down := w.link(w.router, name, leaf, "up0", 10*(i+1))
		w.route(leaf, "0.0.0.0/0", "::/0", up)
		leaves = append(leaves, down)
		for _, n := range w.nodes() {
			gateway, own := w.link(leaf, n.Name, n.NS, uplink, 10*(i+1)+n.number)
			gateways[n] = append(gateways[n], gateway)
			n.uplinks = append(n.uplinks, uplink)
			n.hops = append(n.hops, hop{leaf, []dual{own}})
			w.route(w.router, own[0], own[1], down)
		}
	}
	w.hashByPorts(w.router)
	for _, n := range w.nodes() {
		n.hops = append(n.hops, hop{w.router, leaves})
		w.hashByPorts(n.NS)
		for family, all := range []string{"0.0.0.0/0", "::/0"} {
			w.ip(n.NS, "route add %s src %s %s", all, n.addrs[family], nextHops(gateways[n], family))
			w.routeToNode(n, netip.PrefixFrom(n.addrs[family], n.addrs[family].BitLen()))
		}
	}
}

// hashByPorts makes ECMP choose by addresses, protocol and ports. Policy 1 would take the hash of the sender's socket,
// which a veth pair keeps.
func (w *topology) hashByPorts(ns *testns.NS) {
	for _, family := range []string{"ipv4", "ipv6"} {
		w.sysctl(ns, family+"/fib_multipath_hash_fields", "0x37")
		w.sysctl(ns, family+"/fib_multipath_hash_policy", "3")
	}
}

func nextHops(via []dual, family int) (text string) {
	for _, a := range via {
		text += fmt.Sprint(" nexthop via ", a[family])
	}
	return text
}

// routeToNode makes the routers send a range to a node.
func (w *topology) routeToNode(n *node, to netip.Prefix) {
	family := 0
	if to.Addr().Is6() {
		family = 1
	}
	for _, h := range n.hops {
		w.ip(h.router, "route replace %s %s", to, nextHops(h.via, family))
	}
}

// routeAddrs does the same for single addresses.
func (w *topology) routeAddrs(n *node, to dual) {
	for _, a := range to {
		if a.IsValid() {
			w.routeToNode(n, netip.PrefixFrom(a, a.BitLen()))
		}
	}
}

// ranges returns the ranges of c's node.
func (c *container) ranges() [2]netip.Prefix {
	return [2]netip.Prefix{netip.PrefixFrom(c.addrs[0], 24).Masked(), netip.PrefixFrom(c.addrs[1], 64).Masked()}
}

// filterICMP drops the errors that tell a sender about a smaller MTU. In each network, the machine outside gets none
// about TCP: it has the smallest MTU, so it could only learn about the tunnel's headers.
func (w *topology) filterICMP() {
	const (
		tooLong4 = "icmp type destination-unreachable icmp code frag-needed"
		tooLong6 = "icmpv6 type packet-too-big"
		table    = "table inet firewall { chain entering { type filter hook prerouting priority 0; %s drop; %s drop; }; }"
	)
	if w.network == icmpFiltered {
		w.Must(runScript(w.router, fmt.Sprintf(table, tooLong4, tooLong6), "nft", "-f", "-"))
	}
	// The protocol of the quoted packet is in byte 17 or 14.
	w.Must(runScript(w.outside, fmt.Sprintf(table, tooLong4+" @th,136,8 6", tooLong6+" @th,112,8 6"), "nft", "-f", "-"))
}

// tap gets the frames that a node hands to an uplink, and that are longer than its MTU allows.
type tap struct {
	name string
	fd   int
}

func (w *topology) openTap(n *node, link string) tap {
	const (
		packetType = 0xfffff000 + 4 // SKF_AD_OFF + SKF_AD_PKTTYPE
		anyType    = unix.ETH_P_ALL << 8
	)
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: packetType},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.PACKET_OUTGOING, Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_LEN},
		{Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: uint32(ethernetHeader + w.linkMTU(n)), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 16},
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	t := tap{name: link + " of " + n.Name}
	w.Must(n.NS.Do(func() error {
		l, err := net.InterfaceByName(link)
		if err != nil {
			return err
		}
		t.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}
		w.Cleanup(func() { w.Must(unix.Close(t.fd)) })
		return errors.Join(
			unix.SetsockoptSockFprog(t.fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}),
			unix.Bind(t.fd, &unix.SockaddrLinklayer{Protocol: anyType, Ifindex: l.Index}))
	}))
	return t
}

// checkFrames returns an error if an uplink has got a frame above its MTU since the last call.
func (w *topology) checkFrames() (failures error) {
	for _, t := range w.taps {
		longest := 0
		size, _, err := unix.Recvfrom(t.fd, nil, unix.MSG_TRUNC)
		for err == nil {
			longest = max(longest, size)
			size, _, err = unix.Recvfrom(t.fd, nil, unix.MSG_TRUNC)
		}
		if !errors.Is(err, unix.EAGAIN) {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", t.name, err))
		}
		if longest > 0 {
			failures = errors.Join(failures, fmt.Errorf("%s has got a frame of %d bytes", t.name, longest))
		}
	}
	return failures
}
