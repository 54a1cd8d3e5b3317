package self

import (
	"context"
	"net/netip"
	reflect "reflect"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
)

// addressSettle is how long the agent waits after a change of the host's addresses before it records them,
// since an interface often gets several addresses.
const addressSettle = 200 * time.Millisecond

// addressRetry is how often a node that lacks its address looks for another one, if the host reports no change.
const addressRetry = 5 * time.Second

// watchAddresses updates the description of this node when the host's addresses change, and when another node
// gives up one of them. Packets from an unknown address of the host would count as coming from the world.
func (n *Announcer) watchAddresses(ctx context.Context, changed <-chan struct{}) {
	settled := time.NewTimer(0)
	defer settled.Stop()
	// A leader may leave out fields, so the description is compared with the last one, not with the log.
	var recorded []any
	var retry <-chan time.Time
	var seen fsm.View
	for waiting := true; ; {
		var appended <-chan struct{}
		if !waiting {
			appended = n.Log.Changed()
			view := n.Log.View()
			waiting = view.MayDiffer(seen, fsm.ChangeNode)
			if waiting {
				settled.Reset(addressSettle)
			}
			seen = view
		}
		select {
		case <-ctx.Done():
			return
		case <-appended:
			timing.Sleep(ctx, addressSettle) // a busy log must not keep this loop busy
		case <-changed:
			if !waiting {
				waiting = true
				settled.Reset(addressSettle)
			}
		case <-retry:
			waiting = true
			settled.Reset(0)
		case <-settled.C:
			waiting, retry = false, nil
			joined, err := n.describe(n.Facts.State())
			now := []any{
				joined.GetAddresses(), joined.GetLocalAddresses(), joined.GetTunnelAddresses(), joined.GetPeerAddress(), joined.GetGateways(),
			}
			if err == nil && !reflect.DeepEqual(now, recorded) {
				err = n.Announce(ctx)
			}
			if err == nil {
				recorded = now
			} else if ctx.Err() == nil {
				n.Logger.Warn("the host's addresses could not be recorded; it is tried again at the next change", "error", err)
			}
			if n.lacksAddress(joined.GetPeerAddress()) || n.gateways.lingers() || lacksSpace(err) {
				retry = time.After(addressRetry)
			}
		}
	}
}

// lacksAddress reports whether the node has a port for others, but the host does not have the address in peerAddress.
func (n *Announcer) lacksAddress(peerAddress string) bool {
	at, _ := netip.ParseAddrPort(peerAddress) // zero for a host name
	host, err := n.readHost(n.Facts.State())
	return n.Port != 0 && (err != nil || !host.Has(at.Addr()))
}
