package self

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/hostnet"
)

// localAddresses returns the [fsm.Node.LocalAddresses] of this node, which has the Addresses announced.
func (n *Announcer) localAddresses(view fsm.View, announced []netip.Addr) ([]netip.Addr, error) {
	local, err := hostnet.Addresses()
	if err != nil {
		return nil, err
	}
	local = slices.DeleteFunc(local, func(a netip.Addr) bool { return slices.Contains(announced, a) || inEndpointRange(view, a) })
	most := fsm.MaxLocalAddresses
	if view.Corrected(fsm.CorrectionExactPeers) || isEmpty(view) {
		most = fsm.MaxExactLocalAddresses
		if n.Port != 0 { // only other nodes need them
			linkLocal, err := hostnet.LinkLocal()
			if err != nil {
				return nil, err
			}
			local = append(local, linkLocal...)
		}
	}
	n.unlisted.Store(int64(max(0, len(local)-most)))
	return local[:min(len(local), most)], nil
}

// isEmpty reports whether a cluster has no node yet. The first one founds it with all corrections.
func isEmpty(view fsm.View) bool {
	for range view.AllNodes() {
		return false
	}
	return true
}

// unlistedErr returns an error if the log has no room for some addresses of the host.
func (n *Announcer) unlistedErr(view fsm.View) error {
	unlisted := n.unlisted.Load()
	if unlisted == 0 {
		return nil
	}
	most, remedy := fsm.MaxExactLocalAddresses, "remove some"
	if !view.Corrected(fsm.CorrectionExactPeers) {
		most, remedy = fsm.MaxLocalAddresses, "upgrade all nodes"
	}
	return fmt.Errorf("the log has no room for %d addresses of this host, so other nodes take them for the world; "+
		"it holds at most %d local addresses of a node, so %s", unlisted, most, remedy)
}
