package vip

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/selector"
	"github.com/varve-net/varve/log/eventpb"
)

// Cilium's annotations that limit where a service is served, and to whom.
const (
	AnnotationRangesPolicy = "service.cilium.io/src-ranges-policy"
	AnnotationType         = "service.cilium.io/type"
	AnnotationNode         = "service.cilium.io/node"
	AnnotationNodeSelector = "service.cilium.io/node-selector"
)

// KeyClosed marks the previous version of a Service whose present version is invalid. It is among the annotations, like
// [KeyClass]. With the value ClosedOutside the cluster IP still works; with ClosedAll nothing does.
const (
	KeyClosed     = "closed"
	ClosedOutside = "outside"
	ClosedAll     = "all"
)

// labelHeadless on a Service tells proxies to leave it alone, even if it has addresses.
const labelHeadless = "service.kubernetes.io/headless"

// Limits say where a service is served, and to whom. The zero value limits nothing.
type Limits struct {
	// These say which kinds of addresses are closed.
	NoClusterIP, NoNodePort, NoLoadBalancer, NoExternalIP bool
	// Deny says that the source ranges name the clients that are refused.
	Deny bool
	// Nodes is the text of the selector of the nodes that serve the service; empty: all do.
	Nodes string
	// Err is a [FieldError] for an invalid annotation. All that the annotation could limit is then closed.
	Err error

	nodes selector.Selector
}

// LimitsIf returns the limits that are in force. corrected says whether the correction service-limits holds.
func LimitsIf(corrected bool, set *eventpb.ServiceSet) Limits {
	if !corrected {
		return Limits{}
	}
	return LimitsOf(set)
}

// LimitsOf reads the limits of a service.
func LimitsOf(set *eventpb.ServiceSet) (l Limits) {
	if _, ok := set.Labels[labelHeadless]; ok && !set.Headless {
		l.closeAll()
	}
	if len(set.Annotations) == 0 {
		return l
	}
	if closed := set.Annotations[KeyClosed]; closed != "" {
		l.NoClusterIP, l.NoNodePort, l.NoLoadBalancer, l.NoExternalIP = l.NoClusterIP || closed != ClosedOutside, true, true, true
	}
	switch value, ok := set.Annotations[AnnotationRangesPolicy]; {
	case strings.EqualFold(value, "deny"):
		l.Deny = len(set.SourceRanges) > 0
	case ok && !strings.EqualFold(value, "allow"):
		l.invalid(AnnotationRangesPolicy, value, "allow or deny")
		l.NoLoadBalancer, l.NoExternalIP = true, true
	}
	switch value, ok := set.Annotations[AnnotationType]; { // as in Cilium, external IPs stay
	case value == "ClusterIP":
		l.NoNodePort, l.NoLoadBalancer = true, true
	case value == "NodePort":
		l.NoClusterIP, l.NoLoadBalancer = true, true
	case value == "LoadBalancer":
		l.NoClusterIP, l.NoNodePort = true, true
	case ok:
		l.invalid(AnnotationType, value, "ClusterIP, NodePort or LoadBalancer")
		l.closeAll()
	}
	l.readNodes(set.Annotations)
	return l
}

// readNodes reads the annotations about nodes. As in Cilium, the selector takes the place of the other one.
func (l *Limits) readNodes(annotations map[string]string) {
	if text, ok := annotations[AnnotationNodeSelector]; ok {
		var err error
		l.Nodes = strings.TrimSpace(text)
		l.nodes, err = selector.Parse(l.Nodes)
		if err != nil || strings.ContainsAny(text, "<>") {
			l.invalid(AnnotationNodeSelector, text, `a selector such as "role=edge" or "zone in (a, b)", without < and >`)
			l.closeAll()
		}
	} else if value, ok := annotations[AnnotationNode]; ok {
		l.Nodes, l.nodes = AnnotationNode+"="+value, selector.Selector{{Key: AnnotationNode, Values: []string{value}}}
	}
}

func (l *Limits) closeAll() {
	l.NoClusterIP, l.NoNodePort, l.NoLoadBalancer, l.NoExternalIP = true, true, true, true
}

func (l *Limits) invalid(key, value, want string) {
	l.Err = cmp.Or(l.Err, Errorf("metadata.annotations."+key, "%.80q: want %s", value, want))
}

// Any reports whether something is limited.
func (l Limits) Any() bool { return l.Deny || l.Nodes != "" || len(l.Closed()) > 0 }

// Closed names the kinds of addresses that are closed.
func (l Limits) Closed() (names []string) {
	for i, closed := range [...]bool{l.NoClusterIP, l.NoNodePort, l.NoLoadBalancer, l.NoExternalIP} {
		if closed {
			names = append(names, [...]string{"cluster IPs", "node ports", "load balancer IPs", "external IPs"}[i])
		}
	}
	return names
}

// ServedOn reports whether a node with these labels serves the service.
func (l Limits) ServedOn(labels map[string]string) bool { return l.nodes.Matches(labels) }

// Admitted returns the ranges of the clients that a service with these source ranges takes.
func (l Limits) Admitted(ranges []netip.Prefix) []netip.Prefix {
	if !l.Deny {
		return ranges
	}
	out := appendOthers(nil, netip.PrefixFrom(netip.IPv4Unspecified(), 0), ranges)
	return appendOthers(out, netip.PrefixFrom(netip.IPv6Unspecified(), 0), ranges)
}

// appendOthers appends the fewest ranges that cover all addresses of within except those of denied, in ascending order.
func appendOthers(out []netip.Prefix, within netip.Prefix, denied []netip.Prefix) []netip.Prefix {
	denied = slices.DeleteFunc(slices.Clone(denied), func(p netip.Prefix) bool { return !p.Overlaps(within) })
	switch {
	case len(denied) == 0:
		return append(out, within)
	case slices.ContainsFunc(denied, func(p netip.Prefix) bool { return p.Bits() <= within.Bits() }):
		return out
	}
	bits, raw := within.Bits(), within.Addr().AsSlice()
	raw[bits/8] |= 0x80 >> (bits % 8)
	upper, _ := netip.AddrFromSlice(raw)
	out = appendOthers(out, netip.PrefixFrom(within.Addr(), bits+1), denied)
	return appendOthers(out, netip.PrefixFrom(upper, bits+1), denied)
}
