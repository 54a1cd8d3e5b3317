package probe

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/phrase"
)

// Fault says what is wrong with the way to another node.
type Fault int

// The faults of the way to a node.
const (
	None        Fault = iota
	Silent            // nothing answers
	Blocked           // the machine answers, but not on the way of containers
	TooLarge          // small packets pass, and full-size ones do not
	NoTunnel          // containers are reached without the tunnel, but the tunnel is blocked
	NoTCP             // pings of each size pass, and TCP does not
	NoTunnelTCP       // containers are reached without the tunnel, but the tunnel carries only pings
)

const (
	// A way is dead if lostRounds rounds in a row were lost, and that has lasted for lostFor.
	lostRounds = 4
	lostFor    = 10 * time.Second
	// startsWithin replaces lostFor for a node that has never answered. A new node is in the log before it has
	// set up its end of the tunnel.
	startsWithin = 20 * time.Second
)

// Round says which of the probes that were sent to a node at one time got an answer.
type Round struct {
	Small, Large bool // on the way of containers
	Machine      bool // to the node's own address
	TunnelLost   bool // a native node also pings through the tunnel, and that got no answer
	// TCPLost and TunnelTCPLost are true only if the other node would have answered, whatever its firewall does.
	TCPLost, TunnelTCPLost bool
}

// Fault says what is wrong if all rounds are like this one.
func (r Round) Fault() Fault {
	switch {
	case r.Large && r.TCPLost:
		return NoTCP
	case r.Large && r.TunnelLost:
		return NoTunnel
	case r.Large && r.TunnelTCPLost:
		return NoTunnelTCP
	case r.Large:
		return None
	case r.Small:
		return TooLarge
	case r.Machine:
		return Blocked
	}
	return Silent
}

// Peer sums up the rounds to one node. The zero value is a node that was not probed yet.
type Peer struct {
	answered    bool      // in any round
	lost        int       // rounds in a row
	first, last time.Time // of the lost rounds
	newest      Fault     // of the last round
	agreed      Fault     // of the last two rounds in a row that had the same result
}

// Note adds the result of a round.
func (p *Peer) Note(r Round, now time.Time) {
	if r.Fault() == None {
		*p = Peer{answered: true}
		return
	}
	p.lost++
	if p.lost == 1 {
		p.first, p.agreed = now, Silent
	}
	if r.Fault() == p.newest {
		p.agreed = p.newest
	}
	p.newest, p.last, p.answered = r.Fault(), now, p.answered || r.Small
}

// Suspect reports whether the last round was lost.
func (p *Peer) Suspect() bool { return p.lost > 0 }

// Tunnel says whether the tunnel reaches a node.
type Tunnel int

// What the probes have shown of the tunnel.
const (
	TunnelUnknown Tunnel = iota
	TunnelOpen
	TunnelBlocked // although the machine answers
)

// Tunnel returns what the last rounds say of the tunnel. It is sooner than [Peer.Fault], since connections wait for it.
func (p *Peer) Tunnel() Tunnel {
	switch {
	case p.lost > 0 && slices.Contains([]Fault{Blocked, NoTunnel, NoTCP, NoTunnelTCP}, p.agreed):
		return TunnelBlocked
	case (p.answered && p.lost == 0) || p.agreed == TooLarge:
		return TunnelOpen
	}
	return TunnelUnknown
}

// Fault returns what is wrong, or None as long as the lost rounds may be chance.
func (p *Peer) Fault() Fault {
	limit := lostFor
	if !p.answered {
		limit = startsWithin
	}
	if p.lost < lostRounds || p.last.Sub(p.first) < limit {
		return None
	}
	return p.agreed
}

// Network describes how containers' packets travel between the nodes.
type Network struct {
	TunnelPort int
	MTU        int // of containers
	Native     bool
	Encrypted  bool
}

// Explain returns an error that names the nodes with each fault and its likely cause, or nil if there are none.
func (n Network) Explain(nodes map[Fault][]string) error {
	var all []string
	if names := nodes[Blocked]; len(names) > 0 {
		cause := fmt.Sprintf("a firewall drops the tunnel's UDP port %d", n.TunnelPort)
		if n.Encrypted {
			cause += " or ESP"
		}
		if n.Native {
			cause = "the network does not carry the containers' addresses, or " + cause
		}
		all = append(all,
			fmt.Sprintf("containers of %s cannot be reached, although the machine answers: probably %s, or no agent has run there since its boot",
				list(names), cause))
	}
	if names := nodes[NoTunnel]; len(names) > 0 {
		all = append(all,
			fmt.Sprintf("the tunnel to %s is blocked, so clients that this node forwards there get no answer, and its containers count as "+
				"remote-node at host ports there: open UDP port %d between the nodes", list(names), n.TunnelPort))
	}
	if names := nodes[NoTCP]; len(names) > 0 {
		cause := n.offloadFault()
		if n.Native {
			cause = "a firewall between the nodes drops TCP between the pod CIDRs, so allow it there; or, if the route takes the tunnel, " + cause
		}
		all = append(all, fmt.Sprintf("TCP to containers of %s gets lost, and pings of %d bytes pass: probably %s", list(names), n.MTU, cause))
	}
	if names := nodes[NoTunnelTCP]; len(names) > 0 {
		all = append(all, fmt.Sprintf("the tunnel to %s carries pings but no TCP, so clients that this node forwards there get no answer; "+
			"TCP between containers passes: probably %s", list(names), n.offloadFault()))
	}
	if names := nodes[TooLarge]; len(names) > 0 {
		all = append(all, fmt.Sprintf("packets of %d bytes to %s get lost, "+
			"and small ones pass: probably a link on the way has a smaller MTU; raise it, or lower --mtu",
			n.MTU, list(names)))
	}
	if names := nodes[Silent]; len(names) > 0 {
		cause := "it drops pings"
		if n.Encrypted { // then its pings may take the tunnel too
			cause = "a firewall drops pings or ESP, or it has no keys"
		}
		all = append(all, fmt.Sprintf("no answer from %s: the machine is down or cut off, or %s; if it is gone for good, use `varve node remove`",
			list(names), cause))
	}
	if len(all) == 0 {
		return nil
	}
	return errors.New(strings.Join(all, "; "))
}

// offloadFault returns the usual cause of a tunnel that loses only TCP, and its remedies.
func (n Network) offloadFault() string {
	return fmt.Sprintf("a NIC's tunnel offload is faulty, as under VMware ESXi or NSX; give all nodes a --tunnel-port other than %d, "+
		"or run `ethtool -K NIC tx-udp_tnl-segmentation off tx-udp_tnl-csum-segmentation off` on each", n.TunnelPort)
}

// list names the first few nodes.
func list(names []string) string {
	const most = 8
	names = slices.Sorted(slices.Values(names))
	if len(names) == 1 {
		return "node " + names[0]
	}
	return "nodes " + phrase.List(names, most)
}
