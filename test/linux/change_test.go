//go:build apiserver

package linux

import (
	"fmt"
)

// change makes the changes of all conversations. With logAway, the addresses move while nodes hear nothing of each other.
func (c *cluster) change(logAway bool) {
	c.replaceLink(2)
	c.startNode(joiningNode)
	c.endNode(dyingNode)
	c.IP(c.nodes[dyingNode-1].NS, "link set eth0 down")
	for _, at := range podsOf(mortal) {
		c.deletePod(at)
	}
	for _, at := range laterPods {
		c.addPod(at, c.hostPortsOf(at))
	}
	c.changeServices()
	if logAway {
		c.loseControl()
	}
	c.float(1, "delete", 1)
	c.float(1, "add", 2)
	c.float(dyingNode, "add", joiningNode)
	c.forgetNeighbours()
	c.findNeighbours(dyingNode)
}

// replaceLink takes the link of a node down, and brings it up with another MAC address.
func (c *cluster) replaceLink(n int) {
	ns := c.nodes[n-1].NS
	c.IPBatch(ns, "link set eth0 down", "link set eth0 address 02:00:00:00:00:77", "link set eth0 up")
	c.IPBatch(ns, uplinkOf(place{node, n})...)
	c.linkIsUp(n)
	c.forgetNeighbours()
}

// forgetNeighbours has the effect of gratuitous ARP.
func (c *cluster) forgetNeighbours() {
	for _, at := range machines {
		c.IP(c.spaces[at], "neighbour flush dev eth0")
	}
}

// float adds or deletes the floating addresses of a first owner at a node. The node does not choose them as its source.
func (c *cluster) float(first int, verb string, n int) {
	c.IPBatch(c.nodes[n-1].NS, fmt.Sprintf("address %s %s/24 dev eth0", verb, floatingIP(first, 0)),
		fmt.Sprintf("address %s %s/128 dev eth0 nodad preferred_lft 0", verb, floatingIP(first, 1)))
	for f := range family(2) {
		c.awaitAddress(n, floatingIP(first, f), verb == "add")
	}
}

func (c *cluster) changeServices() {
	var changed, added, removed []service
	for _, x := range c.conversations {
		switch x.change {
		case backendLeaves, backendDies, nodeDies:
			changed = append(changed, service{x, 0, 1, nodePorts})
		case portMoves:
			changed, added = append(changed, service{x, 0, 0, spareNodePorts}), append(added, service{x, 1, 1, nodePorts})
		case serviceGoes:
			removed = append(removed, service{x, 0, 0, nodePorts})
		case serviceComes:
			added = append(added, service{x, 0, 0, nodePorts})
		case nothing, addressMoves:
		}
	}
	c.setServices(changed, removed)
	c.setServices(added, nil)
}
