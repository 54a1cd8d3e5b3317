package conntrack

import (
	"encoding/binary"
	"math"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/model/datapath"
)

const (
	firstForwardedPort = 1024 // FIRST_USER_PORT in nat_ports.h
	natEnded           = 32   // NAT_ENDED in abi_service.h
)

// portSpace identifies the flows that need different source ports: they go from one address of the node to one destination.
type portSpace struct {
	node, destination abi.Addr
	portBE            [2]byte
	protocol          uint8
}

type takenPorts struct {
	all, inRange           int32 // inRange: in the range for masquerading
	forwarded, masqueraded bool  // which kinds of flows go to the destination
}

type portQuota struct {
	portSpace
	container abi.Addr
}

// portCounter counts the source ports that NAT rows take, by destination.
type portCounter struct {
	now        uint32
	settings   abi.Config
	services   abi.ServiceConfig
	containers []netip.Prefix // the addresses that are masqueraded

	taken  map[portSpace]takenPorts
	quotas map[portQuota]int32
}

func (t *Table) newPortCounter(now uint32, masqueraded []netip.Prefix) (c *portCounter, err error) {
	c = &portCounter{now: now, settings: t.settings, containers: masqueraded, taken: map[portSpace]takenPorts{}, quotas: map[portQuota]int32{}}
	c.services, err = t.node.Objs.GetServiceConfig()
	return c, err
}

// add counts a live row. Only the row for the replies to a translated source takes a port.
func (c *portCounter) add(k *abi.NATKey, v *abi.NATValue) {
	if k.Hook != abi.NATIn || replacesSource(v) || v.Set != 0 || c.isReusable(v) {
		return
	}
	space := portSpace{node: k.Dst, destination: k.Src, portBE: k.SrcPortBE, protocol: k.Protocol}
	if k.Protocol == unix.IPPROTO_ICMP || k.Protocol == unix.IPPROTO_ICMPV6 {
		space.portBE = [2]byte{} // both ports are the identifier
	}
	t := c.taken[space]
	t.all++
	port, client := binary.BigEndian.Uint16(k.DstPortBE[:]), v.Addr.Addr()
	inRange := port >= c.services.NATPortMin && port <= c.services.NATPortMax
	if inRange {
		t.inRange++
	}
	if inRange && slices.ContainsFunc(c.containers, func(p netip.Prefix) bool { return p.Contains(client) }) {
		t.masqueraded = true
		c.quotas[portQuota{space, v.Addr}]++
	} else if v.Addr != k.Dst { // not a flow of the host itself
		t.forwarded = true
	}
	c.taken[space] = t
}

// isReusable reports whether a connection has ended so long ago that a new flow may take its port: nat_over() in nat.h.
func (c *portCounter) isReusable(v *abi.NATValue) bool {
	return v.TCP&natEnded != 0 && v.ExpiresSeconds-c.now+c.settings.TCPClosingSeconds <= c.settings.TCPSynSeconds
}

// fullest returns the destinations with the fewest free ports.
func (c *portCounter) fullest() (forwarded, masqueraded datapath.PortUse) {
	s := c.services
	forClients, forContainers := math.MaxUint16+1-firstForwardedPort, int(s.NATPortMax)-int(s.NATPortMin)+1
	keepFuller := func(most *datapath.PortUse, at portSpace, container netip.Addr, used int32, room int) {
		u := datapath.PortUse{Protocol: at.protocol, Destination: natEnd(at.destination, at.portBE), Container: container, Used: int(used), Room: room}
		if u.Pressure() > most.Pressure() {
			*most = u
		}
	}
	for space, t := range c.taken {
		if t.forwarded {
			keepFuller(&forwarded, space, netip.Addr{}, t.all, forClients)
		}
		if t.masqueraded {
			keepFuller(&masqueraded, space, netip.Addr{}, t.inRange, forContainers)
		}
	}
	for q, used := range c.quotas {
		keepFuller(&masqueraded, q.portSpace, q.container.Addr(), used, forContainers/2) // nat_share() in nat_ports.h
	}
	return forwarded, masqueraded
}
