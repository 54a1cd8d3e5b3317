package service

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// pingAddresses returns those of some addresses that an L2 policy or a BGP advertisement covers, except those of nodes. For
// each ping, the programs check the owner, the source ranges and the local backends.
func pingAddresses(v fsm.View, among map[netip.Addr]bool) map[abi.Addr]datapath.PingAddress {
	rows := map[abi.Addr]datapath.PingAddress{}
	if !hasAnnouncements(v) {
		return rows
	}
	for a := range among {
		_, ofNode := v.NodeWithAddress(a)
		if row, announced := pingAddress(v, a); announced && !ofNode {
			rows[abi.AddrFrom(a)] = row
		}
	}
	return rows
}

func pingAddress(v fsm.View, a netip.Addr) (row datapath.PingAddress, announced bool) {
	for _, x := range v.ServicesWithAddress(a) {
		frontends := v.Frontends(x)
		first := slices.IndexFunc(frontends, func(f fsm.Frontend) bool { return f.Kind != fsm.FrontendNode && f.Addr == a })
		if first < 0 {
			continue
		}
		f := frontends[first]
		if i := slices.Index(row.Ports[:], datapath.PingPort{}); i >= 0 {
			row.Ports[i] = datapath.PingPort{PortBE: [2]byte{byte(f.Port >> 8), byte(f.Port)}, Protocol: f.Protocol}
		}
		if isAdvertised(v, x, f) {
			row.Routed = 1
		}
		announced = announced || row.Routed != 0 || len(v.L2Policies(x, a)) > 0
	}
	return row, announced
}

func hasAnnouncements(v fsm.View) bool {
	for _, kind := range []eventpb.EdgeKind{eventpb.EdgeKind_L2_POLICY, eventpb.EdgeKind_BGP_ADVERTISEMENT} {
		for range v.VIPConfigs(kind) {
			return true
		}
	}
	return false
}

// isAdvertised reports whether a BGP advertisement covers the address of a frontend, on whichever node.
func isAdvertised(v fsm.View, x *fsm.Service, f fsm.Frontend) bool {
	for o := range v.VIPConfigs(eventpb.EdgeKind_BGP_ADVERTISEMENT) {
		for _, a := range o.Set.BgpAdvertisements.GetItems() {
			asClusterIP := a.ClusterIps && f.Kind == fsm.FrontendCluster
			asExternalIP := a.ExternalIps && slices.Contains(x.ExternalIPs, f.Addr)
			asLoadBalancerIP := a.LoadBalancerIps && slices.Contains(x.LoadBalancerIPs, f.Addr) && vip.HasClass(x.Set, vip.ClassBGP)
			covered := asClusterIP || asExternalIP || asLoadBalancerIP
			if covered && a.Selector != nil && vip.SelectsService(a.Selector, x.Set) {
				return true
			}
		}
	}
	return false
}
