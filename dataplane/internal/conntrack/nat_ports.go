package conntrack

import (
	"math"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/bpf/record"
)

const firstUserPort = 1024 // FIRST_USER_PORT in nat_ports.h

// portSpace identifies the flows that need different source ports: they go from one address of the node to one destination.
type portSpace struct {
	node, destination abi.Addr
	portBE            [2]byte
	protocol          uint8
}

type takenPorts struct {
	all                    int32
	forwarded, masqueraded bool // which kinds of flows go to the destination
}

// portCounter counts the source ports that translated flows take, by destination.
type portCounter struct {
	containers []netip.Prefix // the addresses that are masqueraded
	taken      map[portSpace]takenPorts
}

// add counts a live record. A closed connection gives its port to another one if none is free.
func (c *portCounter) add(protocol uint8, r *record.Record) {
	if !r.Has(record.SNAT) || r.Ended() || r.ReturnKey(protocol).Hook != abi.NATIn {
		return
	}
	space := portSpace{node: r.Node, destination: r.Backend, portBE: r.BackendPortBE, protocol: protocol}
	if record.IsICMP(protocol) {
		space.portBE = [2]byte{}
	}
	t := c.taken[space]
	t.all++
	if slices.ContainsFunc(c.containers, func(p netip.Prefix) bool { return p.Contains(r.Client.Addr()) }) {
		t.masqueraded = true
	} else if r.Client != r.Node { // not a flow of the host itself
		t.forwarded = true
	}
	c.taken[space] = t
}

// fullest returns the destinations with the fewest free ports.
func (c *portCounter) fullest() (forwarded, masqueraded datapath.PortUse) {
	for space, t := range c.taken {
		u := datapath.PortUse{
			Protocol:    space.protocol,
			Destination: record.End(space.destination, space.portBE),
			Used:        int(t.all),
			Room:        math.MaxUint16 + 1 - firstUserPort,
		}
		if t.forwarded && u.Used > forwarded.Used {
			forwarded = u
		}
		if t.masqueraded && u.Used > masqueraded.Used {
			masqueraded = u
		}
	}
	return forwarded, masqueraded
}
