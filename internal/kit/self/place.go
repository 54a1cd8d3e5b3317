package self

import (
	"context"
	"net/netip"
)

// Place has the parts of a node's description that its orchestrator may change while the agent runs.
type Place struct {
	Zone          string
	KubeAPIServer bool
	// MachineAddresses are as in [Finder].
	MachineAddresses []netip.Addr
}

// SetPlace replaces these values of the [Config], and appends the description of this node if anything in it is new.
func (n *Announcer) SetPlace(ctx context.Context, p Place) error {
	n.place.Store(&p)
	return n.announceWith(ctx, false)
}

func (n *Announcer) currentPlace() Place {
	if p := n.place.Load(); p != nil {
		return *p
	}
	return Place{Zone: n.Zone, KubeAPIServer: n.KubeAPIServer, MachineAddresses: n.MachineAddresses}
}

// finder returns the node's Finder, with the orchestrator's latest addresses.
func (n *Announcer) finder() Finder {
	f := n.Finder
	f.MachineAddresses = n.currentPlace().MachineAddresses
	return f
}
