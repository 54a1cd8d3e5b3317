package states

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// This file finds where a connection may take another path than through varve's own datapath.

// envoyPlaceholder is the backend that Cilium gives to the Service of a Gateway or an Ingress.
var envoyPlaceholder = netip.MustParseAddr("192.192.192.192")

// otherPath returns a gap if the connection may take another path.
func otherPath(view fsm.View, d *recorded.CNIProfile, a *verdict.Answer) []finding.Gap {
	switch {
	case a.Service != nil && isOfEnvoy(view, a.Service.Ref):
		return []finding.Gap{{Kind: finding.ThroughEnvoy, Subject: a.Service.Ref.String()}}
	case a.Result == verdict.ResultNotAnnounced:
		return []finding.Gap{{Kind: finding.UnseenRoutes}}
	case cacheDiffers(view, d, a):
		return []finding.Gap{{Kind: finding.DifferInDNSCache, Subject: d.DNSCache.String()}}
	}
	return hiddenClient(view, d, a)
}

func isOfEnvoy(view fsm.View, ref fsm.ServiceRef) bool {
	for l := range view.BackendsAt(envoyPlaceholder) {
		if l.ServiceRef() == ref {
			return true
		}
	}
	return strings.HasPrefix(ref.Name, "cilium-gateway-") || strings.HasPrefix(ref.Name, "cilium-ingress")
}

// cacheDiffers reports whether the lookup of an answer's name gets another verdict at the node's DNS cache.
func cacheDiffers(view fsm.View, d *recorded.CNIProfile, a *verdict.Answer) bool {
	needsLookup := a.Name != nil && a.From.Endpoint != nil
	if !needsLookup || !d.DNSCache.IsValid() {
		return false
	}
	allows := func(to verdict.Party) bool {
		q := verdict.Question{From: a.From, To: to, Protocol: policy.ProtoUDP, Port: dnsPort, Lookups: a.Lookups}
		query, err := verdict.Reach(view, verdict.Projected(view), q)
		return err == nil && query.Allowed()
	}
	return allows(verdict.Party{Addr: d.DNSCache}) != allows(verdict.Party{Service: clusterDNS})
}

// hiddenClient returns a gap if a Service's client gets another verdict when a node gives it its own address.
func hiddenClient(view fsm.View, d *recorded.CNIProfile, a *verdict.Answer) []finding.Gap {
	if a.Service == nil {
		return nil
	}
	tables := verdict.Projected(view)
	for _, b := range a.Service.Backends {
		for _, n := range hidingNodes(view, d, b, a.Service.Ref) {
			hidden, err := verdict.Reach(view, tables, verdict.Question{From: verdict.Party{Node: n}, To: b.To, Protocol: b.Protocol, Port: b.Port})
			switch {
			case err == nil && hidden.Ingress.Allowed == b.Ingress.Allowed:
			case a.From.Endpoint != nil:
				return []finding.Gap{{Kind: finding.HiddenByProxy, Subject: a.From.String()}}
			default:
				return []finding.Gap{{Kind: finding.DifferInSNAT}}
			}
		}
	}
	return nil
}

// hidingNodes returns one node of each kind whose address a backend may see instead of its client's.
func hidingNodes(view fsm.View, d *recorded.CNIProfile, b *verdict.Answer, service fsm.ServiceRef) (nodes []*fsm.Node) {
	if b.To.Endpoint == nil {
		return nil
	}
	if pod := b.From.Endpoint; pod != nil {
		if own, ok := view.Node(pod.Node); ok && isMasqueraded(d, pod) {
			return []*fsm.Node{own}
		}
		return nil
	}
	_, fromNode := view.NodeWithAddress(b.From.Addr)
	x, ok := view.Service(service)
	keepsAddress := ok && x.Set.ExternalLocal
	if fromNode || b.From.Node != nil || keepsAddress {
		return nil
	}
	if own, ok := view.Node(b.To.Endpoint.Node); ok && d.HidesLocalClients != recorded.No {
		nodes = append(nodes, own)
	}
	for n := range view.Nodes() {
		if n.Name != b.To.Endpoint.Node && !n.Left && len(n.Addresses) > 0 {
			return append(nodes, n)
		}
	}
	return nodes
}

// isMasqueraded reports whether kube-proxy takes a pod for a client outside the cluster.
func isMasqueraded(d *recorded.CNIProfile, pod *fsm.Endpoint) bool {
	hasPod := func(p netip.Prefix) bool { return p.Contains(pod.IPv4) || p.Contains(pod.IPv6) }
	isOutside := len(d.MasqueradesOutside) > 0 && !slices.ContainsFunc(d.MasqueradesOutside, hasPod)
	return d.MasqueradesAll || isOutside
}
