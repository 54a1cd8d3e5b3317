//go:build apiserver

package linux

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// network is what differs between the clusters. Its methods return when the change is in force.
type network interface {
	addPod(at place, ports []published)
	deletePod(at place)
	setServices(apply, remove []service)
	startNode(n int)
	endNode(n int)
	linkIsUp(n int)
	// awaitAddress waits until a node serves its ports at an address, or no longer does.
	awaitAddress(n int, a netip.Addr, has bool)
	// loseControl cuts the nodes off from news of each other.
	loseControl()
}

// cluster has four nodes, two machines outside, and the players of some conversations.
type cluster struct {
	*testcluster.Kit
	network
	conversations []*conversation

	nodes   []*testcluster.Machine
	spaces  map[place]*testns.NS
	cgroups map[int]*testns.Cgroup // by node; only for varve
	players map[int]*player        // by conversation
}

// signPort is a host port that shows at which addresses a node has host ports.
const signPort = firstServerPorts - 1

// published is a host port.
type published struct {
	protocol      string
	port, podPort uint16
}

func newCluster(t *testing.T, conversations []*conversation) *cluster {
	c := &cluster{Kit: testcluster.NewKitOf(t, varveBinary), conversations: conversations, spaces: map[place]*testns.NS{}}
	for _, at := range machines {
		m := c.AddMachine(at.String())
		c.spaces[at] = m.NS
		c.IPBatch(m.NS, uplinkOf(at)...)
		if at.role == node {
			c.nodes = append(c.nodes, m)
			continue
		}
		// A node forwards a packet for a port without a Service. Its ICMP redirect would mislead other conversations.
		c.Sh(m.NS, "for f in /proc/sys/net/ipv[46]/conf/*/accept_redirects; do echo 0 >$f; done")
	}
	c.Exec(c.spaces[place{deaf, 0}], "nft", `table inet deaf { chain input { type filter hook input priority 0;
		icmp type destination-unreachable drop; icmpv6 type { destination-unreachable, packet-too-big } drop; }; }`)
	for _, at := range slices.Concat(firstPods, laterPods) {
		c.spaces[at] = c.NewHost("t-linux-" + at.String())
		c.Sh(c.spaces[at], "cd /proc/sys/net; echo 45000 60999 >ipv4/ip_local_port_range; echo 0 >ipv6/conf/default/accept_dad")
	}
	return c
}

// uplinkOf returns the commands of ip for what a machine's link loses when it goes down.
func uplinkOf(at place) []string {
	commands := []string{fmt.Sprintf("address add %s/64 dev eth0 nodad", at.addr(1))}
	if at.role != node {
		commands = append(commands, routesToPods(at)...)
	}
	for f := range family(2) {
		if at.role == node { // the gateway forwards nothing
			commands = append(commands, fmt.Sprint("route add default via ", place{outside, 0}.addr(f)))
		} else {
			commands = append(commands, fmt.Sprintf("route add %s via %s", externalIP(f), place{node, 1}.addr(f)))
		}
	}
	return commands
}

func routesToPods(from place) (commands []string) {
	for _, to := range machines {
		for f := range family(2) {
			if to.role == node && to != from {
				commands = append(commands, fmt.Sprintf("route replace %s via %s", podRange(to.node, f), to.addr(f)))
			}
		}
	}
	return commands
}

// begin makes all that exists before the change.
func (c *cluster) begin() {
	for n := 1; n < joiningNode; n++ {
		c.startNode(n)
	}
	for _, at := range firstPods {
		c.addPod(at, c.hostPortsOf(at))
	}
	c.float(1, "add", 1)
	c.float(dyingNode, "add", dyingNode)
	var first []service
	for _, x := range c.conversations {
		if x.change != serviceComes {
			first = append(first, service{x, 0, 0, nodePorts})
		}
	}
	c.setServices(first, nil)
	c.findNeighbours(joiningNode)
}

// findNeighbours lets ARP and neighbour discovery run, since only few packets can wait for them. One node is off.
func (c *cluster) findNeighbours(off int) {
	isOff := func(at place) bool { return at.node == off }
	running := slices.DeleteFunc(slices.Clone(machines), isOff)
	all := slices.Concat(running, firstPods)
	if off == dyingNode {
		all = slices.Concat(running, podsOf(client, rival, web), laterPods)
	}
	for _, from := range all {
		for f := range family(2) {
			targets := []netip.Addr{floatingIP(1, f), floatingIP(dyingNode, f)}
			for _, to := range all {
				if !to.isPod() || from.role == client {
					targets = append(targets, to.addr(f))
				}
			}
			for _, to := range targets {
				c.Eventually(fmt.Sprint("a ping from ", from, " to ", to), func(context.Context) error { return c.spaces[from].Ping(to, brief) })
			}
		}
	}
}

func (c *cluster) hostPortsOf(at place) (ports []published) {
	if at.role == web || at.node >= dyingNode {
		ports = append(ports, published{"TCP", signPort, signPort})
	}
	for _, x := range c.conversations {
		for i, server := range x.servers {
			hasPorts := i == 0 || x.passesHostPort()
			if x.hasHostPort() && server == at && hasPorts {
				ports = append(ports, published{x.protocol(), x.port(hostPorts), x.server(i).Port()})
			}
		}
	}
	return ports
}

// seat makes all sockets, and starts the servers. A socket is in the cgroup in which the whole process was when it was
// made, so nothing else may run meanwhile.
func (c *cluster) seat() {
	c.players = map[int]*player{}
	for _, x := range c.conversations {
		c.players[x.id] = newPlayer(x)
	}
	for at, ns := range c.spaces {
		stock := func() error { return ns.Do(func() error { return c.stock(at) }) }
		if c.cgroups[at.node] == nil {
			c.Must(stock())
		} else {
			c.Must(c.cgroups[at.node].Do(stock))
		}
	}
	for _, p := range c.players {
		c.Must(p.listen(c.Context()))
	}
}

func (c *cluster) stock(at place) error {
	for _, p := range c.players {
		for range p.needs(at) {
			s, err := newSocket(p.udp, p.family)
			if err != nil {
				return err
			}
			c.Cleanup(func() { _ = s.Close() }) // a step may have closed it
			p.stock[at] = append(p.stock[at], s)
		}
	}
	return nil
}

// service is a Service of a conversation, with one backend.
type service struct {
	*conversation
	number    int // 1: the one to which the node port moves
	backend   int
	nodePorts int // their block
}

func (s service) name() string { return fmt.Sprintf("c%d-%d", s.id, s.number) }

func (s service) manifest() string {
	externalIPs := []string{externalIP(s.family).String(), ""}[s.number]
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: NodePort, clusterIP: %q, ipFamilies: [%s],
 externalIPs: %q, ports: [{protocol: %s, port: %d, nodePort: %d}]}}`,
		s.name(), s.clusterIP(s.number), s.addressType(), strings.Fields(externalIPs), s.protocol(), s.port(servicePorts), s.port(s.nodePorts))
}

func (s service) slice() string {
	at := s.server(s.backend)
	nodeName := "null"
	if n := s.servers[s.backend].node; n != 0 {
		nodeName = place{node, n}.String()
	}
	return fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice,
 metadata: {name: %s, labels: {kubernetes.io/service-name: %[1]s}},
 addressType: %s, endpoints: [{addresses: [%q], nodeName: %s}], ports: [{name: "", protocol: %s, port: %d}]}`,
		s.name(), s.addressType(), at.Addr(), nodeName, s.protocol(), at.Port())
}
