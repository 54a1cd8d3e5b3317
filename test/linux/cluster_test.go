//go:build apiserver

package linux

import (
	"cmp"
	"fmt"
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
}

// cluster has two nodes, two machines outside, and the players of some conversations.
type cluster struct {
	*testcluster.Kit
	network
	conversations []*conversation

	nodes   []*testcluster.Machine
	spaces  map[place]*testns.NS
	cgroups map[int]*testns.Cgroup // by node; only for varve
	players map[int]*player        // by conversation
}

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
		commands := []string{fmt.Sprintf("address add %s/64 dev eth0 nodad", at.addr(1))}
		for f := range family(2) {
			if at.role == node { // the gateway forwards nothing
				commands = append(commands, fmt.Sprint("route add default via ", place{outside, 0}.addr(f)))
				continue
			}
			commands = append(commands, fmt.Sprintf("route add %s via %s", externalIP(f), place{node, 1}.addr(f)), routeTo(1, f), routeTo(2, f))
		}
		c.IPBatch(m.NS, commands...)
		if at.role == node {
			c.nodes = append(c.nodes, m)
			continue
		}
		// A node forwards a packet for a port without a Service. Its ICMP redirect would mislead other conversations.
		c.Sh(m.NS, "for f in /proc/sys/net/ipv[46]/conf/*/accept_redirects; do echo 0 >$f; done")
	}
	c.Exec(c.spaces[place{deaf, 0}], "nft", `table inet deaf { chain input { type filter hook input priority 0;
		icmp type destination-unreachable drop; icmpv6 type { destination-unreachable, packet-too-big } drop; }; }`)
	for _, at := range podsOf(pods...) {
		c.spaces[at] = c.NewHost("t-linux-" + at.String())
		c.Sh(c.spaces[at], "cd /proc/sys/net; echo 45000 60999 >ipv4/ip_local_port_range; echo 0 >ipv6/conf/default/accept_dad")
	}
	return c
}

func routeTo(n int, f family) string {
	return fmt.Sprintf("route add %s via %s", podRange(n, f), place{node, n}.addr(f))
}

func podsOf(roles ...role) (all []place) {
	for _, r := range roles {
		all = append(all, place{r, 1}, place{r, 2})
	}
	return all
}

// begin adds the pods and the Services that exist before the change.
func (c *cluster) begin() {
	for _, at := range podsOf(client, rival, web, mortal) {
		c.addPod(at, c.hostPortsOf(at))
	}
	var first []service
	for _, x := range c.conversations {
		if x.change != serviceComes {
			first = append(first, service{x, 0, 0, nodePorts})
		}
	}
	c.setServices(first, nil)
	c.findNeighbours(podsOf(client, rival, web, mortal))
}

// findNeighbours lets ARP and neighbour discovery run. Only few packets can wait for them.
func (c *cluster) findNeighbours(added []place) {
	for _, from := range slices.Concat(machines, added) {
		for _, to := range machines {
			for f := range family(2) {
				c.Must(c.spaces[from].Ping(to.addr(f), *patience))
			}
		}
	}
}

func (c *cluster) hostPortsOf(at place) (ports []published) {
	for _, x := range c.conversations {
		for i, server := range x.servers {
			hasPorts := i == 0 || at.role == heir
			if x.hasHostPort() && server == at && hasPorts {
				ports = append(ports, published{x.protocol(), x.port(hostPorts), x.server(i).Port()})
			}
		}
	}
	return ports
}

// change makes the changes of all conversations.
func (c *cluster) change() {
	for n := 1; n <= len(c.nodes); n++ {
		c.deletePod(place{mortal, n})
		c.addPod(place{heir, n}, c.hostPortsOf(place{heir, n}))
	}
	var changed, added, removed []service
	for _, x := range c.conversations {
		switch x.change {
		case backendLeaves, backendDies:
			changed = append(changed, service{x, 0, 1, nodePorts})
		case portMoves:
			changed, added = append(changed, service{x, 0, 0, spareNodePorts}), append(added, service{x, 1, 1, nodePorts})
		case serviceGoes:
			removed = append(removed, service{x, 0, 0, nodePorts})
		case serviceComes:
			added = append(added, service{x, 0, 0, nodePorts})
		case nothing:
		}
	}
	c.setServices(changed, removed)
	c.setServices(added, nil)
	c.findNeighbours(podsOf(heir))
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
	nodeName := map[int]string{1: "node1", 2: "node2"}[s.servers[s.backend].node]
	return fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice,
 metadata: {name: %s, labels: {kubernetes.io/service-name: %[1]s}},
 addressType: %s, endpoints: [{addresses: [%q], nodeName: %s}], ports: [{name: "", protocol: %s, port: %d}]}`,
		s.name(), s.addressType(), at.Addr(), cmp.Or(nodeName, "null"), s.protocol(), at.Port())
}
