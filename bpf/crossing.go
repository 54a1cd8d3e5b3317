package bpf

import (
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
)

// ProxyMark returns the mark of a proxy's socket that connects to a server in the name of a client. If one of them is a
// container of varve and another network routes the other, the flow takes the way of include/tunnel/crossing.h.
func (o *Objects) ProxyMark(client, server netip.Addr) (uint32, error) {
	l := Lookup{Objects: o.Latest()}
	mark := l.proxyMark(client, server)
	return mark, l.Err
}

func (l *Lookup) proxyMark(client, server netip.Addr) uint32 {
	from, fromRouted := l.place(client)
	to, toRouted := l.place(server)
	if toRouted && to != nil && to.Flags&abi.TunnelHere != 0 {
		// The host may have translated the client's own connection to these addresses. Connection tracking would then give
		// the proxy's one another port, and the programs would not find its socket.
		return abi.MarkFromProxy | abi.MarkCrossing
	}
	if from == nil || to == nil || fromRouted == toRouted {
		return abi.MarkFromProxy
	}
	if to.Flags&abi.TunnelHere != 0 {
		return abi.MarkFromProxy | abi.MarkCrossing
	}
	var overlay abi.Overlay
	if !l.find(l.Objects.Overlay, uint32(0), &overlay) || overlay.Native != 0 {
		return abi.MarkFromProxy
	}
	return abi.MarkFromProxy | abi.MarkCrossing | abi.MarkTunnelled
}

// place returns the node of a container, and whether another network routes the container. It returns nil for other addresses.
func (l *Lookup) place(a netip.Addr) (node *abi.Tunnel, routed bool) {
	key := abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(a)}
	var at abi.Addr
	routed = l.find(l.Objects.Routed, &key, &at)
	if routed {
		key.Addr = at
	}
	node = new(abi.Tunnel)
	if !l.find(l.Objects.Tunnels, &key, node) || (!routed && node.Flags&abi.TunnelNode != 0) {
		return nil, false
	}
	return node, routed
}
