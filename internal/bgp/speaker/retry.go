package speaker

import (
	"context"
	"net"
	"net/netip"

	"github.com/osrg/gobgp/v4/api"
	"github.com/vishvananda/netlink"
)

// GoBGP waits for ConnectRetry only after a TCP connection has failed. If a router takes the connection and refuses the
// session, GoBGP tries again after 2 s for ever, or doubles its pause up to 2 minutes, depending on the router's answer.
// And it keeps a session that cannot work any more until the hold time ends. This file corrects these times.

const (
	// connectRetrySeconds is the longest pause between TCP connections that fail. They cost a router only a SYN.
	connectRetrySeconds = 4
	// refusedSeconds is the longest pause between sessions that a router refuses.
	refusedSeconds = 10
	// quickAttempts is the number of refusals before the first such pause. A router that is starting refuses a few.
	quickAttempts = 4
	// goneTicks is how long a session's local address must be missing. A DHCP client may remove it and add it again.
	goneTicks = 3
)

// attempts follows the OPEN messages that were sent to a peer.
type attempts struct {
	seen    uint64 // GoBGP's counter at the last tick
	refused uint64 // since the last session or pause
	paused  bool   // there was a pause since the last session
}

// needPause is called each tick. It reports whether the peer must wait before its next attempt.
func (a *attempts) needPause(state api.PeerState_SessionState, opens uint64) bool {
	fresh := opens - min(opens, a.seen)
	a.seen, a.refused = opens, a.refused+fresh
	enough := uint64(quickAttempts)
	switch {
	case state == api.PeerState_SESSION_STATE_ESTABLISHED:
		a.refused, a.paused = 0, false
		return false
	case state == api.PeerState_SESSION_STATE_IDLE:
		if a.paused {
			enough = 1
		}
	case state != api.PeerState_SESSION_STATE_ACTIVE || fresh > 0:
		return false // the attempt may still succeed
	case a.paused:
		enough = 2 // GoBGP is also active while it waits for a slow router's answer. Only the next OPEN proves a refusal
	}
	if a.refused < enough {
		return false
	}
	a.refused, a.paused = 0, true
	return true
}

// history is what the last ticks have shown of a peer.
type history struct {
	attempts
	cut  bool // the session is established, but the node had no path to the peer
	gone int  // ticks since the node has replaced the session's local address
}

// watchPeers is called each tick.
func (s *speaker) watchPeers(ctx context.Context) {
	for _, in := range s.instances {
		for id, p := range in.peers {
			if err := in.watchPeer(ctx, p, in.histories[id]); err != nil {
				s.logger.Warn("a session may come up late", "peer", id.String(), "error", err)
			}
		}
	}
}

func (in *instance) watchPeer(ctx context.Context, p peer, h *history) error {
	var now *api.Peer
	address := p.Address.String()
	if err := in.server.ListPeer(ctx, &api.ListPeerRequest{Address: address}, func(found *api.Peer) { now = found }); err != nil {
		return err
	}
	state := now.GetState().GetSessionState()
	if h.needPause(state, now.GetState().GetMessages().GetSent().GetOpen()) {
		return in.server.ResetPeer(ctx, &api.ResetPeerRequest{Address: address}) // it is idle for IdleHoldTimeAfterReset
	}
	local, err := netip.ParseAddr(now.GetTransport().GetLocalAddress())
	if state != api.PeerState_SESSION_STATE_ESTABLISHED || err != nil {
		h.cut, h.gone = false, 0
		return nil
	}
	wasCut := h.cut
	h.cut = !hasPath(local, p.Address)
	h.gone++
	if !h.cut || p.LocalAddress.IsValid() || !isReplaced(local, p.Address) {
		h.gone = 0
	}
	switch {
	case h.gone >= goneTicks: // no packet of this session can be sent any more
		if err := in.closePeer(ctx, p); err != nil {
			return err
		}
		return in.openPeer(ctx, p, false)
	case wasCut && !h.cut:
		// The router may have ended the session meanwhile. Then it answers the routes with a TCP reset.
		return in.server.ResetPeer(ctx, &api.ResetPeerRequest{Address: address, Soft: true, Direction: api.ResetPeerRequest_DIRECTION_OUT})
	}
	return nil
}

// hasPath reports whether the node has a local address, and a route from it to a peer over a link with a carrier.
func hasPath(local, peer netip.Addr) bool {
	routes, err := netlink.RouteGetWithOptions(peer.AsSlice(), &netlink.RouteGetOptions{SrcAddr: local.AsSlice(), Oif: peer.Zone()})
	if err != nil || len(routes) == 0 || connectFrom(local, peer) != nil {
		return false
	}
	l, err := netlink.LinkByIndex(routes[0].LinkIndex)
	return err == nil && l.Attrs().Flags&net.FlagRunning != 0
}

// isReplaced reports whether the node can reach a peer, but no longer from a local address.
func isReplaced(local, peer netip.Addr) bool {
	return connectFrom(local, peer) != nil && connectFrom(netip.Addr{}, peer) == nil
}

// connectFrom asks the kernel whether it could send to a peer. It sends no packet. local may be zero.
func connectFrom(local, peer netip.Addr) error {
	from := &net.UDPAddr{IP: local.AsSlice(), Zone: peer.Zone()} //nolint:forbidigo // a zero address must become nil
	conn, err := net.DialUDP("udp", from, net.UDPAddrFromAddrPort(netip.AddrPortFrom(peer, 179)))
	if err != nil {
		return err
	}
	return conn.Close()
}
