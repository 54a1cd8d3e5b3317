//go:build linux

package networking

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/kit/workload"
)

// wanted says how the tunnel of this node has to be set up. It looks only at the nodes that change.
type wanted struct {
	dataplane.Overlay
	cfg     OverlayConfig
	feed    index.NodeFeed
	pools   []netip.Prefix
	native  map[string]bool           // the nodes that send without the tunnel
	outside map[string][]netip.Prefix // the ranges of each node that no pool has, if this node is native
}

func newWanted(c OverlayConfig) *wanted {
	return &wanted{cfg: c, native: map[string]bool{}, outside: map[string][]netip.Prefix{}, Overlay: dataplane.Overlay{
		Port: uint16(c.TunnelPort), Gateway4: workload.Gateway(c.IPv4Range), Gateway6: workload.Gateway(c.IPv6Range),
		Native: c.Native, Encrypted: c.Encrypted, Nodes: new(datapath.Peers),
	}}
}

// follow takes a view, and reports whether the set-up has changed.
func (w *wanted) follow(view fsm.View) (differs bool) {
	otherEndpoints := false
	take := func(was, is *fsm.Node) {
		name := cmp.Or(is, was).Name
		had := w.outside[name]
		differs = w.set(name, cmp.Or(is, new(fsm.Node))) || differs
		otherEndpoints = otherEndpoints || !slices.Equal(had, w.outside[name])
	}
	w.feed.Follow(view, take)
	if pools := []netip.Prefix{view.Settings().IPv4Pool.CIDR, view.Settings().IPv6Pool.CIDR}; w.Native && !slices.Equal(pools, w.pools) {
		w.pools, w.feed, otherEndpoints = pools, index.NodeFeed{}, true
		w.feed.Follow(view, take)
	}
	if otherEndpoints {
		w.Endpoints = w.endpoints()
	}
	return differs || otherEndpoints
}

// set takes a node, which is empty if it has gone. The result ignores w.outside.
func (w *wanted) set(name string, n *fsm.Node) (differs bool) {
	if name == w.cfg.Node {
		differs, w.Addresses = !slices.Equal(w.Addresses, n.TunnelAddresses), n.TunnelAddresses
		return differs
	}
	if len(n.TunnelAddresses) == 0 {
		n = new(fsm.Node)
	}
	delete(w.outside, name)
	peer := datapath.Peer{Addresses: n.TunnelAddresses}
	for _, r := range n.EndpointCIDRs {
		switch {
		case !w.Native || !routed(w.cfg, n, r):
			peer.Ranges = append(peer.Ranges, r)
		case w.cfg.DirectRoutes:
			peer.Direct = append(peer.Direct, r)
		}
		if w.Native && !slices.ContainsFunc(w.pools, r.Overlaps) {
			w.outside[name] = append(w.outside[name], r) // from the configuration
		}
	}
	delete(w.native, name)
	if n.Native {
		w.native[name] = true
	}
	differs, w.AcceptNative = w.AcceptNative != (len(w.native) > 0), len(w.native) > 0
	return w.Nodes.Set(name, peer) || differs
}

// endpoints returns the pools, and then the other ranges. None is within another.
func (w *wanted) endpoints() []netip.Prefix {
	var others, kept []netip.Prefix
	for _, ranges := range w.outside {
		others = append(others, ranges...)
	}
	slices.SortFunc(others, netip.Prefix.Compare)
	for _, r := range others {
		if len(kept) == 0 || !kept[len(kept)-1].Overlaps(r) {
			kept = append(kept, r)
		}
	}
	return slices.Concat(w.pools, kept)
}

// routed returns whether packets to a range of another node may be sent without the tunnel. Nodes of this
// cluster announce it in the log. For other clusters it is a setting, since the network between the clusters
// may not know the routes.
func routed(cfg OverlayConfig, n *fsm.Node, r netip.Prefix) bool {
	if n.Cluster() == "" {
		return n.Native
	}
	return slices.ContainsFunc([]netip.Prefix{cfg.IPv4NativeRouting, cfg.IPv6NativeRouting}, func(known netip.Prefix) bool {
		return known.Bits() <= r.Bits() && known.Contains(r.Addr())
	})
}
