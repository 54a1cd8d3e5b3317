//go:build apiserver

package linux

import (
	"fmt"
	"net/netip"
	"slices"
)

// place is where a program runs. All machines are on one switch.
type place struct {
	role role
	node int // 0: outside the cluster
}

type role string

const (
	node    role = "node"
	client  role = "client"
	rival   role = "rival"  // uses the ports of others
	web     role = "web"    // a server
	mortal  role = "mortal" // a server that the change deletes
	heir    role = "heir"   // the change adds it, with the host ports of mortal
	outside role = "outside"
	deaf    role = "deaf" // a machine outside that drops ICMP errors
)

// The first two nodes stay. The others have only a server each.
const (
	dyingNode   = 3 // the change ends it
	joiningNode = 4 // the change starts it
)

var (
	pods     = []role{client, rival, web, mortal, heir}
	machines = []place{{node, 1}, {node, 2}, {outside, 0}, {deaf, 0}, {node, dyingNode}, {node, joiningNode}}

	firstPods = append(podsOf(client, rival, web, mortal), place{mortal, dyingNode})
	laterPods = append(podsOf(heir), place{heir, joiningNode})
)

func podsOf(roles ...role) (all []place) {
	for _, r := range roles {
		all = append(all, place{r, 1}, place{r, 2})
	}
	return all
}

func (p place) String() string {
	if p.node == 0 {
		return string(p.role)
	}
	return fmt.Sprint(p.role, p.node)
}

func (p place) isPod() bool { return slices.Contains(pods, p.role) }

// family is 0 for IPv4, and 1 for IPv6.
type family int

func (f family) of(ipv4, ipv6 string, numbers ...any) netip.Addr {
	return netip.MustParseAddr(fmt.Sprintf([]string{ipv4, ipv6}[f], numbers...))
}

func (p place) addr(f family) netip.Addr {
	if p.isPod() {
		return f.of("10.8.%d.%d", "fd00:8:0:%d::%d", p.node, 10+slices.Index(pods, p.role))
	}
	return f.of("192.0.2.%d", "2001:db8::%d", 1+slices.Index(machines, p))
}

// has reports whether an address is that of p. A node also has the gateway's address of its pods.
func (p place) has(a netip.Addr, f family) bool {
	return a == p.addr(f) || (p.role == node && a == podRange(p.node, f).Addr().Next())
}

func podRange(node int, f family) netip.Prefix {
	return netip.PrefixFrom(f.of("10.8.%d.0", "fd00:8:0:%d::", node), []int{24, 64}[f])
}

// externalIP is an address of all Services. The machines outside route it to the first node.
func externalIP(f family) netip.Addr { return f.of("198.51.100.7", "2001:db8:7::7") }

// floatingIP is a further address of the first or the third node. The change moves it to the next one.
func floatingIP(node int, f family) netip.Addr { return f.of("192.0.2.7%d", "2001:db8::7%d", node) }

func loopback(f family) netip.Addr { return f.of("127.0.0.1", "::1") }
