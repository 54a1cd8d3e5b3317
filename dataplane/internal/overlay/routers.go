package overlay

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// routerOf returns the address of a next hop, or zero if it has none.
func routerOf(next *netlink.NexthopInfo) netip.Addr {
	if via, ok := next.Via.(*netlink.Via); ok { // of the other family, as with BGP unnumbered
		return netspace.AddrOf(via.Addr)
	}
	return netspace.AddrOf(next.Gw)
}

// askRouters makes the kernel find the MAC address of each router of an equal route, as if it had a packet for it. The
// programs accept native packets only from known routers, and this node may send all its flows through another one.
func (t *Tunnel) askRouters(ctx context.Context, ways []way) error {
	missing := map[hop]bool{}
	for _, w := range ways {
		if w.router.IsValid() {
			missing[hop{w.link, w.router}] = true
		}
	}
	if len(missing) == 0 {
		return nil
	}
	entries, err := t.node.Neighbours(ctx, 0, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("neighbours: %w", err)
	}
	for _, n := range entries {
		known := n.State&(netlink.NUD_REACHABLE|netlink.NUD_PERMANENT|netlink.NUD_NOARP) != 0
		foreign := n.Flags&netlink.NTF_EXT_LEARNED != 0 || n.FlagsExt != 0 // the request would remove these flags
		if known || foreign {
			delete(missing, hop{n.LinkIndex, netspace.AddrOf(n.IP)})
		}
	}
	var errs []error
	for h := range missing {
		err := t.node.Handle.NeighSet(&netlink.Neigh{LinkIndex: h.link, IP: h.via.AsSlice(), Flags: netlink.NTF_USE})
		if err != nil {
			errs = append(errs, fmt.Errorf("router %s: %w", h.via, err))
		}
	}
	return errors.Join(errs...)
}
