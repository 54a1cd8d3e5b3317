package matrix

import (
	"fmt"
	"testing"
)

// linux is the mode of the reference: the machines and links of a topology, without agents. Linux routes the packets of
// containers, and nftables translates those of services.
const linux value = "linux"

func newReference(t *testing.T, network value) *topology {
	w := newMachines(t, linux, profile{network: network, Without: []value{otherCluster}})
	w.server = w.addRoutedContainer(w.here, "server", 3)
	for _, n := range w.nodes() {
		w.Must(n.Forward())
		w.clients[n] = w.addRoutedContainer(n, "client", 2)
		own := w.clients[n].ranges()
		w.routeToNode(n, own[0])
		w.routeToNode(n, own[1])
		for _, other := range w.nodes() {
			if other != n && !w.isRouted() {
				w.route(other.NS, own[0], own[1], n.addrs)
			}
		}
		// A backend on another node must answer through this one.
		w.Must(runScript(n.NS, `table inet routing { chain leaving { type nat hook postrouting priority srcnat
			ct status dnat oifname "eth*" masquerade
		}; }`, "nft", "-f", "-"))
	}
	return w
}

// addRoutedContainer connects a container by a veth pair with the MTU of the node's links.
func (w *topology) addRoutedContainer(n *node, name string, host int) *container {
	c := &container{ns: w.namespace(name + "-" + n.Name), node: n, name: name}
	c.addrs = numbered(fmt.Sprintf("10.8.%d.%%d", n.number), fmt.Sprintf("fd00:8:0:%d::%%d", n.number), host)
	w.ip(n.NS, "link add %s mtu %d type veth peer name eth0 mtu %[2]d netns %s", name, w.linkMTU(n), c.ns.Path())
	w.sysctl(n.NS, "ipv6/conf/"+name+"/accept_dad", "0")
	w.ip(n.NS, "link set %s up; address add 169.254.1.1 dev %[1]s scope link; address add fe80::1/64 dev %[1]s nodad", name)
	w.ip(c.ns, "link set eth0 up; address add %s dev eth0; address add %s dev eth0 nodad", c.addrs[0], c.addrs[1])
	w.ip(c.ns, "route add default via 169.254.1.1 dev eth0 onlink; route add ::/0 via fe80::1 dev eth0")
	w.ip(n.NS, "route add %s dev %s; route add %s dev %[2]s", c.addrs[0], name, c.addrs[1])
	return c
}

// runReference sends the messages of a combination in a topology from newReference.
func (x *trial) runReference() {
	x.addOutsideAddr()
	x.serve(x.serverPlace(), x.port)
	switch {
	case x.has(socketIP, packetIP):
		x.publish(x.clientNode(), x.port)
	case x.has(nodePortThere, loadBalancer):
		x.publish(x.w.there, x.port)
	case x.has(nodePortHere, hostPort):
		x.publish(x.w.here, x.port)
	}
	if err := x.exchange(x.limit(*patience), x.target(x.port), mine); err != nil {
		x.Errorf("plain Linux fails, so the network asks too much: %v", err)
	}
	x.Must(x.w.checkFrames())
}
