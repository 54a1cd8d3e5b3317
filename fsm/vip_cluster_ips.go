package fsm

import (
	"slices"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// AdvertisesClusterIPs returns the first object that advertises the cluster IPs of a service by BGP. Only then do
// nodes serve clients outside at these addresses.
func (v View) AdvertisesClusterIPs(x *Service) (*VIPConfig, bool) {
	for o := range v.VIPConfigs(eventpb.EdgeKind_BGP_ADVERTISEMENT) {
		if o.advertisesClusterIPs(x) {
			return o, true
		}
	}
	return nil, false
}

func (o *VIPConfig) advertisesClusterIPs(x *Service) bool {
	return slices.ContainsFunc(o.Set.BgpAdvertisements.GetItems(), func(a *eventpb.BgpAdvertisement) bool {
		return a.ClusterIps && a.Selector != nil && vip.SelectsService(a.Selector, x.Set)
	})
}

// noteAdvertised marks the services as changed whose cluster IPs the object with this key advertises.
func (s *State) noteAdvertised(key string) {
	o, ok := lookup(s.edge, key)
	if !ok || o.Set.BgpAdvertisements == nil {
		return
	}
	for x := range all(s.services) {
		if o.advertisesClusterIPs(x) {
			s.noteService(x.Ref)
		}
	}
}
