package replay

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// senders has the identities that policy sees for SENDER_CLIENT and SENDER_NODE of sender.h.
var senders = map[uint32]uint32{14: abi.IdentityWorld, 15: abi.IdentityUnmanaged}

// OpenConnections returns the connections that are open on a node, for [audit.NodeQuery]. entries lists the node's conntrack.
func OpenConnections(
	ctx context.Context, view fsm.View, node string, entries func(context.Context, func(datapath.Flow) error) error,
) ([]flows.Key, error) {
	local := map[netip.Addr]*fsm.Endpoint{} // their addresses may be private
	for e := range view.Endpoints() {
		if e.Node == node {
			local[e.IPv4], local[e.IPv6] = e, e
		}
	}
	nameAt := func(addr netip.Addr) string {
		e, ok := local[addr]
		if !ok {
			e, ok = view.EndpointAt(addr)
		}
		if !ok {
			return ""
		}
		return e.Ref.String()
	}
	nodes := nodeIdentities(view, node)
	var all []flows.Key
	err := entries(ctx, func(f datapath.Flow) error {
		if !isOpen(&f) {
			return nil
		}
		key := flows.Key{Src: f.Src.Addr(), Dst: f.Dst.Addr(), Protocol: f.Protocol, Port: f.Dst.Port()}
		if echo, isPing := echoRequest[f.Protocol]; isPing {
			key.Port = echo
		}
		key.SrcName, key.DstName = nameAt(key.Src), nameAt(key.Dst)
		key.SrcIdentity, key.DstIdentity = f.SrcIdentity, nodes[key.Dst]
		hidden := f.Hidden && f.SrcIdentity != abi.IdentityHost && f.SrcIdentity < abi.IdentityFirstDynamic
		if hidden {
			// Policy sees a forwarded client as the world, even if it has an address of the cluster.
			key.Src, key.SrcName, key.SrcIdentity = f.Client, "", cmp.Or(senders[f.SrcIdentity], f.SrcIdentity)
			if !f.Client.IsValid() || nodes[f.Client] != 0 || nameAt(f.Client) != "" {
				key.Src = netip.PrefixFrom(key.Dst, 0).Masked().Addr()
			}
		}
		arrives := local[key.Src] == nil && (local[key.Dst] != nil || key.SrcName != "")
		if hidden || arrives {
			key.Direction = abi.Ingress
		} else {
			key.Direction = abi.Egress
		}
		ofProxy := key.SrcName == "" && f.SrcIdentity >= abi.IdentityFirstDynamic // the client's own connection is there too
		first := flows.IsOwnProbe{SrcIdentity: f.SrcIdentity, Src: key.Src, Dst: key.Dst, Protocol: key.Protocol, Port: key.Port}
		if !ofProxy && !flows.IsEntry(view, first, f.Src.Port(), f.SeenReply && f.SrcTCP&abi.TCPFin == 0) {
			all = append(all, key)
		}
		return nil
	})
	return all, err
}

// echoRequest has the only types of ICMP that have entries.
var echoRequest = map[uint8]uint16{policy.ProtoICMP: 8, policy.ProtoICMPv6: 128}

// isOpen reports whether an entry may still carry data. A stream of datagrams needs no reply, and TCP may send in one direction
// after a FIN. The record has each query to the DNS proxy.
func isOpen(f *datapath.Flow) bool {
	closed := (f.SrcTCP|f.DstTCP)&abi.TCPRst != 0 || f.SrcTCP&f.DstTCP&abi.TCPFin != 0
	hasHandshake := f.Protocol == policy.ProtoTCP || f.Protocol == policy.ProtoSCTP
	neverOpened := f.Refused || (hasHandshake && !f.SeenReply)
	ended := f.ExpiresIn <= 0 || closed || f.Denied
	return !ended && !neverOpened && !f.Proxy
}

// nodeIdentities returns the identities that the addresses of all nodes have on one node.
func nodeIdentities(view fsm.View, node string) map[netip.Addr]uint32 {
	all := map[netip.Addr]uint32{}
	for n := range view.Nodes() {
		identity, addrs := abi.IdentityRemoteNode, slices.Clone(n.Addresses)
		switch {
		case n.Left:
			continue
		case n.Name == node:
			identity, addrs = abi.IdentityHost, append(addrs, n.LocalAddresses...)
		case n.KubeAPIServer:
			identity = abi.IdentityKubeAPIServer
		}
		for _, a := range n.LocalAddresses {
			isLinkLocal4 := !a.Is6() && a.IsLinkLocalUnicast()
			if view.Corrected(fsm.CorrectionExactPeers) && all[a] == 0 && !isLinkLocal4 {
				addrs = append(addrs, a)
			}
		}
		for _, r := range n.EndpointCIDRs {
			addrs = append(addrs, r.Addr().Next()) // the gateway
		}
		for _, a := range addrs {
			if all[a] != abi.IdentityHost {
				all[a] = identity
			}
		}
	}
	return all
}

// usefulOpen returns the open connections that can add to a suggestion: those of a node's own endpoints, unless the
// other end is gone. With a namespace, one end must be in it.
func usefulOpen(open []flows.Key, view fsm.View, node, namespace string) (out []flows.Key) {
	nodes := nodeIdentities(view, node)
	var ranges []netip.Prefix
	for n := range view.AllNodes() {
		ranges = append(ranges, n.EndpointCIDRs...)
	}
	isGone := func(addr netip.Addr, name string) bool {
		return name == "" && nodes[addr] == 0 && slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(addr) })
	}
	isLocal := func(name string) bool {
		e, ok := view.Endpoint(fsm.ParseEndpointRef(name))
		return name != "" && ok && e.Node == node
	}
	for _, k := range open {
		if !isLocal(k.SrcName) && !isLocal(k.DstName) {
			continue
		}
		if !isGone(k.Src, k.SrcName) && !isGone(k.Dst, k.DstName) && hasEndIn(&k, namespace) {
			out = append(out, k)
		}
	}
	return out
}

// hasEndIn reports whether the client or the server of a flow is in a namespace; "" means any.
func hasEndIn(k *flows.Key, namespace string) bool {
	return namespace == "" || strings.HasPrefix(k.SrcName, namespace+"/") || strings.HasPrefix(k.DstName, namespace+"/")
}
