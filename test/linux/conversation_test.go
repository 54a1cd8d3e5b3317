//go:build apiserver

package linux

import (
	"fmt"
	"net/netip"
	"time"
)

// conversation is what some programs do. It has its own ports, servers and Service, so hundreds run at once.
type conversation struct {
	id      int
	mode    mode
	udp     bool
	family  family
	servers [2]place // the second one takes over with the change
	change  change
	lines   []line
	steps   []step
}

// mode is how varve is set up.
type mode struct {
	native, bpfMasquerade bool
	filters               bool // the nodes have a firewall rule, which drops no conversation
}

func (m mode) flags() []string {
	flags := []string{fmt.Sprint("--enable-bpf-masquerade=", m.bpfMasquerade)}
	if m.native {
		flags = append(flags, "--routing-mode=native", "--auto-direct-node-routes")
	}
	return flags
}

// change happens once, at the same time for all conversations.
type change string

const (
	nothing       change = "nothing changes"
	backendLeaves change = "the backend leaves"
	backendDies   change = "the backend dies"
	portMoves     change = "the node port moves to another Service"
	serviceGoes   change = "the Service goes"
	serviceComes  change = "the Service comes"
	addressMoves  change = "the floating address moves to the other server's node"
	nodeDies      change = "the server's node dies, and a new one takes over"
)

// line is a client's connection, or its UDP socket with one destination.
type line struct {
	from        place
	way         way
	source      source
	unconnected bool
	shared      bool // it uses the socket of the first line
}

// way is the kind of address that a client dials.
type way string

const (
	direct    way = "the server's address"
	clusterIP way = "the cluster IP"
	nodePort1 way = "the node port of node1"
	nodePort2 way = "the node port of node2"
	external  way = "the external IP"
	hostPort  way = "the host port"
	localPort way = "the host port on the loopback"

	floatingNodePort way = "the node port at the floating address"
	floatingHostPort way = "the host port at the floating address"
)

// source is what a client binds.
type source string

const (
	anyPort    source = "any port"
	fixedPort  source = "a fixed port"
	highPort   source = "a fixed high port"
	privileged source = "a privileged port"
	onLoopback source = "the loopback"
	ownAddress source = "its own address"
)

type step struct {
	act   act
	line  int
	bytes int
	pause time.Duration
}

type act string

const (
	opens        act = "the client opens"
	asks         act = "the client sends"
	insists      act = "the client keeps sending" // a change may take a moment
	tells        act = "the server sends"
	clientShuts  act = "the client shuts down"
	serverShuts  act = "the server shuts down"
	clientCloses act = "the client closes"
	serverCloses act = "the server closes"
	clientResets act = "the client resets"
	bursts       act = "the server closes many connections"
	rivalCalls   act = "a pod asks the client, from the port that the client has dialled"
	pauses       act = "pause"
	awaitsChange act = "the change"
)

// burstSize is how many connections a step bursts opens.
const burstSize = 80

func (s step) String() string {
	if s.act == pauses {
		return fmt.Sprint(s.act, " of ", s.pause)
	}
	if s.bytes > 0 {
		return fmt.Sprintf("line %d: %s %d bytes", s.line, s.act, s.bytes)
	}
	return fmt.Sprintf("line %d: %s", s.line, s.act)
}

func (c *conversation) String() string {
	text := fmt.Sprintf("conversation %d, %+v, %s, %s: %s, then %s; %s",
		c.id, c.mode, c.protocol(), c.addressType(), c.servers[0], c.servers[1], c.change)
	for i, l := range c.lines {
		text += fmt.Sprintf("\nline %d: from %s with %s to %s, unconnected %t, shared %t", i, l.from, l.source, l.way, l.unconnected, l.shared)
	}
	return text
}

func (c *conversation) protocol() string {
	if c.udp {
		return "UDP"
	}
	return "TCP"
}

func (c *conversation) addressType() string { return []string{"IPv4", "IPv6"}[c.family] }

// maxConversations is the size of each block of ports.
const maxConversations = 2500

// The first port of each block.
const (
	firstServerPorts  = 7500
	secondServerPorts = firstServerPorts + maxConversations
	servicePorts      = secondServerPorts + maxConversations
	nodePorts         = servicePorts + maxConversations
	spareNodePorts    = nodePorts + maxConversations
	hostPorts         = spareNodePorts + maxConversations
	fixedPorts        = hostPorts + maxConversations
	highPorts         = 40000 // only pods use them, and their kernels choose higher ones
	privilegedPorts   = 600
	privilegedBlock   = 400 // later conversations have none
)

func (c *conversation) port(block int) uint16 { return uint16(block + c.id) }

func (c *conversation) server(i int) netip.AddrPort {
	return netip.AddrPortFrom(c.servers[i].addr(c.family), c.port(firstServerPorts+i*maxConversations))
}

// clusterIP returns the address of the first Service, or of the one to which the node port moves.
func (c *conversation) clusterIP(service int) netip.Addr {
	return c.family.of("10.96.%d.%d", "fd00:96::%02x%02x", 1+service*20+c.id/250, 1+c.id%250)
}

func (c *conversation) dialled(w way) netip.AddrPort {
	at := func(n, block int) netip.AddrPort {
		return netip.AddrPortFrom(place{node, n}.addr(c.family), c.port(block))
	}
	switch w {
	case clusterIP:
		return netip.AddrPortFrom(c.clusterIP(0), c.port(servicePorts))
	case external:
		return netip.AddrPortFrom(externalIP(c.family), c.port(servicePorts))
	case nodePort1:
		return at(1, nodePorts)
	case nodePort2:
		return at(2, nodePorts)
	case hostPort:
		return at(c.servers[0].node, hostPorts)
	case floatingNodePort:
		return netip.AddrPortFrom(floatingIP(1, c.family), c.port(nodePorts))
	case floatingHostPort:
		return netip.AddrPortFrom(floatingIP(c.servers[0].node, c.family), c.port(hostPorts))
	case localPort:
		return netip.AddrPortFrom(loopback(c.family), c.port(hostPorts))
	}
	return c.server(0)
}

// bound returns what the client of a line binds. It is not valid if the kernel chooses.
func (c *conversation) bound(l line) netip.AddrPort {
	if l.source == onLoopback {
		return netip.AddrPortFrom(loopback(c.family), 0)
	}
	if l.source == ownAddress {
		return netip.AddrPortFrom(l.from.addr(c.family), 0)
	}
	block, fixed := map[source]int{fixedPort: fixedPorts, highPort: highPorts, privileged: privilegedPorts}[l.source]
	if !fixed {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(c.family.of("0.0.0.0", "::"), c.port(block))
}

// passesHostPort reports whether the second server gets the host port of the first.
func (c *conversation) passesHostPort() bool {
	return c.change == backendDies || c.change == addressMoves || c.change == nodeDies
}

func (c *conversation) hasHostPort() bool {
	for _, l := range c.lines {
		if l.way == hostPort || l.way == localPort || l.way == floatingHostPort {
			return true
		}
	}
	return false
}
