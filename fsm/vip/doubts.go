package vip

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// communityLLGRStale may only be sent in a session with long-lived graceful restart (RFC 9494, section 4.3).
const communityLLGRStale = 0xffff0006

// Doubts returns warnings about a valid object that does less than its author is likely to expect.
func Doubts(set *eventpb.EdgeSet) (out []string) {
	if p := set.Pool; p != nil && len(p.Blocks) == 0 {
		out = append(out, "spec.blocks: empty, so the pool has no address; add a block")
	}
	if p := set.L2Policy; p != nil && !p.LoadBalancerIps && !p.ExternalIps {
		out = append(out, "spec: nothing is announced; set loadBalancerIPs or externalIPs to true")
	}
	c := set.BgpPeerConfig
	if c != nil && !slices.ContainsFunc(c.Families, func(f *eventpb.BgpFamily) bool { return f.Advertisements != nil }) {
		out = append(out, "spec.families: nothing is announced; give a family advertisements, with the labels of a CiliumBGPAdvertisement")
	}
	for i, a := range set.BgpAdvertisements.GetItems() {
		if !a.PodCidr && a.Selector == nil {
			out = append(out, fmt.Sprintf("spec.advertisements[%d].selector: absent, so no service is announced; write {} for all", i))
		}
		if slices.ContainsFunc(a.Communities, func(c *eventpb.BgpCommunity) bool { return c.Value == communityLLGRStale }) {
			out = append(out, fmt.Sprintf("spec.advertisements[%d].attributes.communities: no router gets a route with llgr-stale (65535:6), "+
				"since varve has no long-lived graceful restart; remove it", i))
		}
	}
	return out
}
