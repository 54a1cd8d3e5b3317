package vip

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// Fields of a Service that its event has among the annotations. So nodes of older versions can still read the event.
// Users cannot set these keys, since only annotations with certain prefixes are recorded.
const (
	KeyClass        = "spec.loadBalancerClass"
	KeyAddress      = "spec.loadBalancerIP"
	KeyFamilyPolicy = "spec.ipFamilyPolicy" // only with the value RequireDualStack
)

// The values of spec.loadBalancerClass that varve serves. A service without a class is served too.
const (
	ClassL2  = "io.cilium/l2-announcer"
	ClassBGP = "io.cilium/bgp-control-plane"
)

// AnnotationPrefix begins the annotations with which a service asks pools for something.
const AnnotationPrefix = "lbipam.cilium.io/"

// HasClass reports whether a service has one of the classes, or none at all.
func HasClass(set *eventpb.ServiceSet, classes ...string) bool {
	class := set.Annotations[KeyClass]
	return class == "" || slices.Contains(classes, class)
}

// annotation returns the value of an annotation or of its old alias, and the key under which it was found.
func annotation(set *eventpb.ServiceSet, name string) (key, value string) {
	key = AnnotationPrefix + name
	if _, ok := set.Annotations[key]; !ok {
		key = "io.cilium/lb-ipam-" + name
	}
	return key, strings.TrimSpace(set.Annotations[key])
}

func commaList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(", \n\t", r) })
}

// Wanted returns the addresses that a service asks for, each once. The error is a [FieldError].
func Wanted(set *eventpb.ServiceSet) ([]netip.Addr, error) {
	key, value := annotation(set, "ips")
	var out []netip.Addr
	for _, from := range [][2]string{{KeyAddress, set.Annotations[KeyAddress]}, {"metadata.annotations." + key, value}} {
		for _, text := range commaList(from[1]) {
			a, err := parseAddr(from[0], text)
			if err != nil {
				return nil, err
			}
			a = a.Unmap()
			if !slices.Contains(out, a) {
				out = append(out, a)
			}
			if err := checkCount(from[0], len(out), 0, maxWanted); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

// SharingKey returns the key of the services with which this one shares addresses, or "".
func SharingKey(set *eventpb.ServiceSet) string {
	_, key := annotation(set, "sharing-key")
	return key
}

// PortsCollide reports whether two services have the same port.
func PortsCollide(a, b *eventpb.ServiceSet) bool {
	return slices.ContainsFunc(a.Ports, func(p *eventpb.ServicePort) bool {
		return slices.ContainsFunc(b.Ports, func(o *eventpb.ServicePort) bool { return p.Port == o.Port && p.Protocol == o.Protocol })
	})
}

// SharingProblem says why two services cannot have the same address, and what to do. It returns "" if they can.
func SharingProblem(a, b *eventpb.ServiceSet) string {
	admits := func(set, other *eventpb.ServiceSet) bool {
		_, value := annotation(set, "sharing-cross-namespace")
		list := commaList(value)
		return slices.Contains(list, "*") || slices.Contains(list, other.Ref.Namespace)
	}
	anyPods := func(set *eventpb.ServiceSet) bool {
		_, value := annotation(set, "sharing-permit-different-pods")
		return value == "true"
	}
	samePods := a.Ref.Namespace == b.Ref.Namespace && len(a.Selector) > 0 && maps.Equal(a.Selector, b.Selector)
	switch key := SharingKey(a); {
	case key == "" || key != SharingKey(b):
		return "to share it, give both the same annotation " + AnnotationPrefix + "sharing-key"
	case a.Ref.Namespace != b.Ref.Namespace && (!admits(a, b) || !admits(b, a)):
		return "to share it, each must name the other's namespace in the annotation " + AnnotationPrefix + "sharing-cross-namespace"
	case PortsCollide(a, b):
		return "to share it, they must have different ports"
	case a.ExternalLocal != b.ExternalLocal:
		return "to share it, they must have the same externalTrafficPolicy"
	case a.ExternalLocal && !samePods && (!anyPods(a) || !anyPods(b)):
		return "to share it with externalTrafficPolicy Local, they must select the same pods, or both have the annotation " +
			AnnotationPrefix + "sharing-permit-different-pods: \"true\""
	}
	return ""
}

// FromKubernetes reports whether a service came from Kubernetes, and not from `varve service apply`. Services from
// that command have an address from the log, or a selector for their backends.
func FromKubernetes(set *eventpb.ServiceSet) bool {
	return !set.SelectEndpoints && !set.Ipv4FromPool && !set.Ipv6FromPool && !set.NodePortsFromPool
}
