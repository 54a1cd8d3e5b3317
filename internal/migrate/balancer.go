package migrate

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
)

// insteadOfMetalLB says what replaces each kind and annotation of MetalLB.
var insteadOfMetalLB = map[string]string{
	"IPAddressPool":    "a CiliumLoadBalancerIPPool with the same addresses",
	"L2Advertisement":  "a CiliumL2AnnouncementPolicy with loadBalancerIPs: true",
	"BGPAdvertisement": "a CiliumBGPAdvertisement",
	"BGPPeer":          "a CiliumBGPClusterConfig and a CiliumBGPPeerConfig",
	"BFDProfile":       "spec.bfd of a CiliumBGPPeerConfig",
	"Community":        "attributes.communities of a CiliumBGPAdvertisement",

	"loadBalancerIPs": vip.AnnotationPrefix + "ips",
	"allow-shared-ip": vip.AnnotationPrefix + "sharing-key",
	"address-pool":    "a label that the pool's serviceSelector selects",
}

// balancer returns the line for a Service of type LoadBalancer.
func balancer(place Line, o input.Object) Line {
	class := textAt(o.Node, "spec", "loadBalancerClass")
	set := &eventpb.ServiceSet{Annotations: map[string]string{vip.KeyClass: class, vip.KeyAddress: textAt(o.Node, "spec", "loadBalancerIP")}}
	switch served := vip.HasClass(set, vip.ClassL2, vip.ClassBGP); {
	case !served && isCiliums(class):
		return place.with(Lacks, fmt.Sprintf("varve does not serve the loadBalancerClass %s; "+
			"make the Service anew without it, and apply a CiliumLoadBalancerIPPool", class))
	case !served:
		return place.with(Carries, "the controller of its loadBalancerClass gives it its address")
	}
	note := "it keeps its address; a new one comes from a CiliumLoadBalancerIPPool, or from another controller"
	for key, value := range input.Fields(at(o.Node, "metadata", "annotations")) {
		set.Annotations[key.Value] = value.Value
		if domain, name, _ := strings.Cut(key.Value, "/"); strings.HasPrefix(domain, "metallb.") && insteadOfMetalLB[name] != "" {
			note += fmt.Sprintf("; without MetalLB, replace %s by %s", key.Value, insteadOfMetalLB[name])
		}
	}
	if _, err := vip.Wanted(set); err != nil && !variable.MatchString(fmt.Sprint(set.Annotations)) {
		return place.with(Invalid, err.Error())
	}
	return place.with(Carries, note)
}

// switchedOn reports whether a switch that both charts have is on in Cilium.
func (t *translation) switchedOn(path string) bool {
	return isOn(cmp.Or(text(t.cilium[path]), text(t.chart.defaults[path])))
}
