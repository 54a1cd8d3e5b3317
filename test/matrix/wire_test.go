package matrix

import (
	"bytes"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	ethernetHeader = 14
	tunnelPort     = 8472
	// payload is what messages consist of.
	payload = "0123456789"
)

// wire reads the packets between machines. It keeps those that show the address of a container, and with
// IPsec those of the tunnel that are not encrypted, and those between nodes that show a message. With --encrypt-node it also
// keeps all clear text between nodes, but for the cluster port and neighbour discovery.
type wire struct {
	mode value

	mu         sync.Mutex
	containers map[netip.Addr]bool
	nodes      map[netip.Addr]bool
	direct     map[netip.Addr]bool // clients outside that use the address of a container
	leaks      map[string]bool
	ofHosts    bool // the client is a host, whose packets need --encrypt-node
}

func newWire(mode value) *wire {
	return &wire{
		mode: mode, nodes: map[netip.Addr]bool{}, containers: map[netip.Addr]bool{}, direct: map[netip.Addr]bool{}, leaks: map[string]bool{},
	}
}

// watch reads at the cables of all nodes until the test ends, if the mode has a tunnel and they are at the switch.
func (x *wire) watch(w *topology) {
	if slices.Contains([]value{native, adopted, ipvlan}, x.mode) || w.isRouted() {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, c := range append(slices.Collect(maps.Values(w.clients)), w.server) {
		x.containers[c.addrs[0]], x.containers[c.addrs[1]] = true, true
	}
	w.Cleanup(func() { w.Must(x.leaked()) })
	for _, n := range w.nodes() {
		x.nodes[n.addrs[0]], x.nodes[n.addrs[1]] = true, true
		stop, err := n.Capture(func(frame []byte) {
			if kind := uint16(frame[12])<<8 | uint16(frame[13]); kind == unix.ETH_P_IP || kind == unix.ETH_P_IPV6 {
				x.see(frame[ethernetHeader:])
			}
		})
		w.Must(err)
		w.Cleanup(func() { w.Must(stop()) })
	}
}

// see reads an IP packet.
func (x *wire) see(packet []byte) {
	var from, to netip.Addr
	var protocol byte
	var rest []byte
	if packet[0]>>4 == 4 {
		from = netip.AddrFrom4([4]byte(packet[12:]))
		to = netip.AddrFrom4([4]byte(packet[16:]))
		protocol = packet[9]
		rest = packet[4*(packet[0]&15):]
	} else {
		from, to, protocol, rest = netip.AddrFrom16([16]byte(packet[8:])), netip.AddrFrom16([16]byte(packet[24:])), packet[6], packet[40:]
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	// An ICMP error goes to the source of the packet that it quotes.
	quotesDirect4 := protocol == unix.IPPROTO_ICMP && len(rest) >= 28 && x.direct[netip.AddrFrom4([4]byte(rest[24:]))]
	quotesDirect6 := protocol == unix.IPPROTO_ICMPV6 && len(rest) >= 48 && x.direct[netip.AddrFrom16([16]byte(rest[32:]))]
	quotesDirect := quotesDirect4 || quotesDirect6
	betweenNodes := x.nodes[from] && x.nodes[to]
	mustHideMessage := x.mode == ipsec && betweenNodes && !x.ofHosts
	toTunnel := protocol == unix.IPPROTO_UDP && len(rest) >= 4 && int(rest[2])<<8|int(rest[3]) == tunnelPort
	switch {
	case x.direct[from] || x.direct[to] || quotesDirect:
	case x.containers[from] || x.containers[to]:
		x.leaks[fmt.Sprintf("%s to %s, protocol %d", from, to, protocol)] = true
	case x.mode == ipsecNodes && betweenNodes && !isExempt(protocol, rest):
		x.leaks[fmt.Sprintf("%s to %s, protocol %d, in clear text", from, to, protocol)] = true
	case mustHideMessage && !isExempt(protocol, rest) && bytes.Contains(rest, []byte(payload)):
		x.leaks[fmt.Sprintf("%s to %s, protocol %d, with the message", from, to, protocol)] = true
	case x.mode == ipsec && len(x.containers) > 0 && toTunnel:
		x.leaks[fmt.Sprintf("%s to %s, not encrypted", from, to)] = true
	}
}

// isExempt reports whether nodes may send a packet as it is although they encrypt their own. A captured
// ESP packet may show its content, because the receiver decrypts it in the memory that both share.
func isExempt(protocol byte, data []byte) bool {
	const clusterPort = "\x12\x8b" // 4747
	switch protocol {
	case unix.IPPROTO_TCP:
		return string(data[:2]) == clusterPort || string(data[2:4]) == clusterPort
	case unix.IPPROTO_ICMPV6:
		return data[0] >= 133 && data[0] <= 137
	case unix.IPPROTO_FRAGMENT:
		return data[0] == unix.IPPROTO_ESP
	}
	return protocol == unix.IPPROTO_ESP
}

// begin says whether the client of the following packets is a host.
func (x *wire) begin(ofHosts bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ofHosts = ofHosts
}

// allow says that a client outside uses the address of a container, so their packets must show it.
func (x *wire) allow(client netip.Addr) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.direct[client] = true
}

// leaked returns an error that names the packets that were kept since the last call.
func (x *wire) leaked() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	defer clear(x.leaks)
	if len(x.leaks) > 0 {
		return fmt.Errorf("on the wire outside the tunnel: %q", slices.Sorted(maps.Keys(x.leaks)))
	}
	return nil
}
