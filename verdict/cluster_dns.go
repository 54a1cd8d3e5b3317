package verdict

import (
	"errors"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// kubeDNS is the service that the containers of Kubernetes ask by default.
var kubeDNS = fsm.ServiceRef{Namespace: "kube-system", Name: "kube-dns"}

// mayServeDNS reports whether [resolver.dnsService] may return a service.
func mayServeDNS(ref fsm.ServiceRef) bool {
	return ref.Namespace == kubeDNS.Namespace && strings.Contains(ref.Name, "dns")
}

// dnsService returns the cluster's DNS service, also if it was deleted. Some distributions give it another name, and keep
// its label.
func (r resolver) dnsService(q Question) (fsm.ServiceRef, bool) {
	if _, ok := r.view.Service(kubeDNS); ok {
		return kubeDNS, true
	}
	for x := range r.view.Services() {
		if mayServeDNS(x.Ref) && x.Balanced() && x.Set.Labels["k8s-app"] == kubeDNS.Name {
			return x.Ref, true
		}
	}
	q.To = Party{Service: kubeDNS}
	deleted, _ := r.knowsService(q) // in a damaged log, a deleted service is unknown
	return kubeDNS, deleted
}

// clusterDNS judges the client's query as a connection to the cluster's DNS service. It returns nil if the client is not
// known to ask that service.
func (r resolver) clusterDNS(q Question, a *Answer) (*lookup, error) {
	e := q.From.Endpoint
	if q.To.spelling == verbatim || e == nil || e.Cluster() != "" {
		return nil, nil
	}
	ref, ok := r.dnsService(q)
	if !ok {
		return nil, nil
	}
	query, err := r.serviceByName(Question{
		From: q.From, To: Party{Service: ref, Name: NameOfService(ref)}, Protocol: policy.ProtoUDP, Port: dnsPort, DNSName: a.Name.Asked,
		TimeNS: q.TimeNS, Lookups: q.Lookups, KubeProxyNode: q.KubeProxyNode,
	})
	if errors.Is(err, ErrFamily) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	proxied := query.Egress.DNSRules != nil
	if !proxied && r.asksOtherServer(e, q.To.inCluster()) {
		if !query.Allowed() {
			a.assume(finding.DNSQuery{Kind: finding.IfClusterDNS, Client: q.From.String(), Service: ref.String(), Because: query.Conclusion})
		}
		return nil, nil
	}
	if query.Audited() {
		a.assume(finding.DNSQuery{Kind: finding.AuditedQuery, Because: query.Conclusion})
	}
	isNew := func(f finding.Finding) bool {
		return !slices.ContainsFunc(a.Assumptions, func(own finding.Finding) bool { return finding.KindOf(own) == finding.KindOf(f) })
	}
	if slices.ContainsFunc(query.Assumptions, isNew) {
		a.assume(finding.DNSQuery{Kind: finding.AboutQuery, Because: query.Assumptions})
	}
	l := &lookup{Query: QueryUnchecked}
	switch {
	case query.Egress.Reason == ByDNSName:
		l.Query = QueryRefused
		l.citeRules(q, a.Name.Asked, query.Egress.Rules)
	case !query.Allowed():
		l.Query, l.evidence = QueryDropped, query.Evidence
		l.cite(policy.Egress, &query.Egress, q.From)
		l.cite(policy.Ingress, &query.Ingress, query.To)
		lost := noLookup(finding.NoDNSService, q, a.Name.Asked)
		lost.Service = ref.String()
		l.why = append(finding.Of(lost), query.Conclusion...)
		a.assume(finding.DNSQuery{Kind: finding.AsksService, Service: ref.String()})
	case proxied:
		l.Query = QueryAllowed
		l.citeRules(q, a.Name.Asked, query.Egress.Rules)
		l.allows = func(name string) (bool, error) { return hasName(*query.Egress.DNSRules, name) }
	}
	return l, nil
}

// asksOtherServer reports whether a client's rules for the port of DNS name only single machines. The address of a
// service or of a container is no machine, and a public one does not know the names of the cluster.
func (r resolver) asksOtherServer(e *fsm.Endpoint, forCluster bool) bool {
	answers := func(p Party) bool {
		if !p.Addr.IsValid() {
			return true
		}
		public := p.Addr.IsGlobalUnicast() && !p.Addr.IsPrivate()
		isMachine := len(r.view.ServicesWithAddress(p.Addr)) == 0 && !r.ofContainer(p.Addr)
		return isMachine && (!public || !forCluster)
	}
	ofDNS := func(p policy.Port) bool { return carriesDNS(p, policy.ProtoUDP) }
	found := false
	for _, rule := range egressRules(r.view, e) {
		if rule.Section.Denies() || rule.Section.Passes() || !slices.ContainsFunc(rule.Ports, ofDNS) {
			continue
		}
		servers := serversOf(rule.Peers)
		if len(servers) == 0 {
			return false
		}
		found = found || slices.ContainsFunc(servers, answers)
	}
	return found
}

// ofContainer reports whether an address is in a node's range for containers, and is not the node's own.
func (r resolver) ofContainer(addr netip.Addr) bool {
	for n := range r.view.Nodes() {
		if !n.Left && slices.ContainsFunc(n.EndpointCIDRs, func(p netip.Prefix) bool { return p.Contains(addr) && addr != p.Addr().Next() }) {
			return true
		}
	}
	return false
}
