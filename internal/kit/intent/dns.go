package intent

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

const dnsPort = 53

// isClusterDNS reports whether pods ask a Service by default. Some distributions give it another name, and keep its label.
func isClusterDNS(x *fsm.Service) bool {
	isOfKubernetes := x.Ref.Name == "kube-dns" || x.Set.Labels["k8s-app"] == "kube-dns"
	return (x.Ref.Namespace == "kube-system" && isOfKubernetes) || x.Ref == fsm.ServiceRef{Namespace: "openshift-dns", Name: "dns-default"}
}

// resolver is a DNS server.
type resolver struct {
	suggest.Party
	port uint32
	// isClusterWide says that each pod may need it.
	isClusterWide bool
}

// flows returns those that a client needs. A response that is too large for UDP is fetched again over TCP.
func (r resolver) flows(client suggest.Party, e suggest.Evidence) []suggest.Flow {
	e.Reason = "a large DNS response needs TCP"
	overUDP := suggest.Flow{From: client, To: r.Party, Protocol: "UDP", Port: r.port, Evidence: e}
	overTCP := overUDP
	overTCP.Protocol, overTCP.Evidence.Count = "TCP", 0
	return []suggest.Flow{overUDP, overTCP}
}

// clusterResolvers returns the backends of the cluster's DNS, by their names.
func (p *Plan) clusterResolvers() map[string]resolver {
	all := map[string]resolver{}
	for x := range p.in.View.Services() {
		if !isClusterDNS(x) {
			continue
		}
		for _, b := range p.backendsOf(x.Ref) {
			if b.servicePort == dnsPort && b.Protocol == "UDP" {
				all[p.nameOf(b.server)] = resolver{b.server, b.Number, true}
			}
		}
	}
	return all
}

// resolverOf returns the server of a flow if that is DNS.
func (p *Plan) resolverOf(f suggest.Flow, ofCluster map[string]resolver) (resolver, bool) {
	r, is := ofCluster[p.nameOf(f.To)]
	isOfCluster := is && r.port == f.Port
	isTransport := f.Protocol == "UDP" || f.Protocol == "TCP"
	return resolver{f.To, f.Port, isOfCluster}, isTransport && (isOfCluster || f.Port == dnsPort)
}

func limitsNames(c *suggest.Content) bool {
	return c != nil && !slices.Contains(c.DNS, suggest.Name{Pattern: "*"})
}

// forDNS gives each namespace one rule for DNS, and lets the cluster's DNS answer each pod. Where the policies in force
// limit DNS, each client keeps a rule of its own.
func (p *Plan) forDNS(flows []suggest.Flow) (out []suggest.Flow) {
	ofCluster := p.clusterResolvers()
	needsProxy, isLimited := map[string]bool{}, map[string]bool{}
	for _, f := range flows {
		if f.To.DNSName != "" {
			needsProxy[p.nameOf(f.From)] = true
		}
		if _, is := p.resolverOf(f, ofCluster); is && f.From.Workload != nil && limitsNames(f.From.Only) {
			isLimited[f.From.Workload.Namespace] = true
		}
	}
	forAll, answersAll := map[[2]string]bool{}, map[string]bool{}
	mayShare := func(namespace string, r resolver) bool {
		key := [2]string{namespace, p.nameOf(r.Party)}
		if _, known := forAll[key]; !known {
			forAll[key] = !p.in.Partial && !isLimited[namespace] && p.allMayAsk(namespace, r)
		}
		return forAll[key]
	}

	for _, name := range slices.Sorted(maps.Keys(ofCluster)) {
		r := ofCluster[name]
		_, answersAll[name] = p.cluster.isOpen(*r.Workload, policy.Ingress, suggest.Party{AnyPod: true}, Port{"UDP", r.port})
		if answersAll[name] {
			out = append(out, r.flows(suggest.Party{AnyPod: true}, suggest.Evidence{})...)
		}
		r.Covered = true
		for _, namespace := range p.Namespaces() {
			if mayShare(namespace, r) {
				out = append(out, r.flows(suggest.Party{AllOf: namespace}, suggest.Evidence{})...)
			}
		}
	}
	for _, f := range flows {
		r, is := p.resolverOf(f, ofCluster)
		if !is || f.From.Workload == nil {
			out = append(out, f)
			continue
		}
		client, namespace := f.From, f.From.Workload.Namespace
		_, isResolver := ofCluster[p.nameOf(client)] // its own servers are not those of its neighbours
		if !isResolver && mayShare(namespace, r) {
			shared := r
			shared.Covered = true
			out = append(out, shared.flows(suggest.Party{AllOf: namespace}, suggest.Evidence{Count: f.Evidence.Count})...)
			client.Covered = client.Only == nil || !needsProxy[p.nameOf(client)]
		}
		r.Covered = r.isClusterWide && answersAll[p.nameOf(r.Party)]
		if r.Covered {
			wide := r
			wide.Covered = false
			out = append(out, wide.flows(suggest.Party{AnyPod: true}, suggest.Evidence{Count: f.Evidence.Count})...)
		}
		out = append(out, r.flows(client, f.Evidence)...)
	}
	return out
}

// allMayAsk reports whether the policies in force let each pod of a namespace ask a server for any name.
func (p *Plan) allMayAsk(namespace string, r resolver) bool {
	return !slices.ContainsFunc(p.cluster.byNamespace[namespace], func(w suggest.Workload) bool {
		only, isOpen := p.cluster.isOpen(w, policy.Egress, r.Party, Port{"UDP", r.port})
		return !isOpen || limitsNames(only)
	})
}
