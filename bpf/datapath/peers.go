package datapath

import (
	"maps"
	"net/netip"
	"slices"
)

// Peer is what the routes need of another node. The zero Peer is no node.
type Peer struct {
	// Addresses are those at which it receives the tunnel's packets, at most one for each family.
	Addresses []netip.Addr
	// Ranges are reached through the tunnel. So are those of Direct, unless the node is in this node's segment.
	Ranges, Direct []netip.Prefix
}

func (p Peer) equal(other Peer) bool {
	return slices.Equal(p.Addresses, other.Addresses) && slices.Equal(p.Ranges, other.Ranges) && slices.Equal(p.Direct, other.Direct)
}

// Peers are the other nodes by name. They remember which have changed, for one reader. The zero value is empty.
type Peers struct {
	byName         map[string]Peer
	changed        map[string]bool
	ranges, direct int
}

// Set adds, replaces or removes a node, and reports whether that is a change.
func (p *Peers) Set(name string, is Peer) bool {
	was := p.byName[name]
	if was.equal(is) {
		return false
	}
	if p.byName == nil {
		p.byName = map[string]Peer{}
	}
	if p.changed == nil {
		p.changed = map[string]bool{}
	}
	p.ranges += len(is.Ranges) - len(was.Ranges)
	p.direct += min(len(is.Direct), 1) - min(len(was.Direct), 1)
	p.byName[name], p.changed[name] = is, true
	if is.equal(Peer{}) {
		delete(p.byName, name)
	}
	return true
}

// Get returns the zero Peer for an unknown name.
func (p *Peers) Get(name string) Peer { return p.byName[name] }

// Names returns the names of all nodes, in any order.
func (p *Peers) Names() []string { return slices.Collect(maps.Keys(p.byName)) }

// Count returns the number of all [Peer.Ranges], and that of the nodes with [Peer.Direct].
func (p *Peers) Count() (ranges, direct int) { return p.ranges, p.direct }

// TakeChanged returns the names that have changed since its last call, in any order.
func (p *Peers) TakeChanged() []string {
	names := slices.Collect(maps.Keys(p.changed))
	p.changed = nil
	return names
}
