package seen

import (
	"context"
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/ownprobe"
	"github.com/varve-net/varve/policy"
)

// Open returns the connections that are open on a node, for [audit.NodeQuestion]. entries lists the node's conntrack.
func Open(ctx context.Context, view fsm.View, node string, entries func(context.Context, func(dataplane.Flow) error) error) ([]flows.Key, error) {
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
	var all []flows.Key
	err := entries(ctx, func(f dataplane.Flow) error {
		isPing := f.Protocol == policy.ProtoICMP || f.Protocol == policy.ProtoICMPv6
		if f.ExpiresIn <= 0 || f.Denied || f.Proxy || isPing || !f.SeenReply || (f.SrcTCP|f.DstTCP)&(abi.TCPRst|abi.TCPFin) != 0 {
			return nil
		}
		key := flows.Key{Src: f.Src.Addr(), Dst: f.Dst.Addr(), Protocol: f.Protocol, Port: f.Dst.Port()}
		key.SrcName, key.DstName = nameAt(key.Src), nameAt(key.Dst)
		if local[key.Src] == nil && (local[key.Dst] != nil || key.SrcName != "") {
			key.Direction = abi.Ingress
		} else {
			key.Direction = abi.Egress
		}
		ofProxy := key.SrcName == "" && f.SrcIdentity >= abi.IdentityFirstDynamic // the client's own connection is there too
		first := ownprobe.Flow{SrcIdentity: f.SrcIdentity, Src: key.Src, Dst: key.Dst, Protocol: key.Protocol, Port: key.Port}
		if !ofProxy && !ownprobe.IsEntry(view, first, f.Src.Port(), false) {
			all = append(all, key)
		}
		return nil
	})
	return all, err
}
