package verdict

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// spelling says where a DNS name comes from.
type spelling uint8

const (
	verbatim spelling = iota // it is the name in a query, which need not exist
	absolute                 // a client dials it, with a dot at its end
	relative                 // a client dials it, and its search domains apply
)

// clusterDomain is the default domain of Kubernetes' DNS. The log does not know whether a cluster has another one.
const clusterDomain = ".cluster.local"

// serviceOfName returns the service for which a DNS name without the last dot stands; the zero value if there is none.
func serviceOfName(name string) fsm.ServiceRef {
	if labels := strings.Split(strings.TrimSuffix(name, clusterDomain), "."); len(labels) == 3 && labels[2] == "svc" {
		return fsm.ServiceRef{Namespace: labels[1], Name: labels[0]}
	}
	return fsm.ServiceRef{}
}

// NameOfService returns the DNS name of a service, as in [Party.Name].
func NameOfService(ref fsm.ServiceRef) string {
	return ref.Name + "." + ref.Namespace + ".svc" + clusterDomain + "."
}

// dnsService is the service that the containers of Kubernetes ask by default.
var dnsService = fsm.ServiceRef{Namespace: "kube-system", Name: "kube-dns"}

// labels returns the labels of a party's DNS name, without the cluster's domain.
func (p Party) labels() []string {
	return strings.Split(strings.TrimSuffix(strings.TrimSuffix(p.Name, "."), clusterDomain), ".")
}

// MayNeed reports whether the answer of [Reach] for a DNS name may depend on a service and its backends.
func (p Party) MayNeed(ref fsm.ServiceRef) bool {
	l := p.labels()
	return len(l) > 1 && (ref == dnsService || ref.Name == l[0] && ref.Namespace == l[1] || ref.Name == l[1] && (len(l) == 2 || ref.Namespace == l[2]))
}

// AddrInName returns the address in a DNS name such as 10-244-1-2.shop.pod.cluster.local; the zero Addr for other parties.
func (p Party) AddrInName() netip.Addr {
	if l := p.labels(); len(l) == 3 && l[2] == "pod" {
		return dashed(l[0])
	}
	return netip.Addr{}
}

// dashed parses an address that is written as a label; the zero Addr if it is none.
func dashed(label string) netip.Addr {
	addr, err := netip.ParseAddr(strings.ReplaceAll(label, "-", "."))
	if err != nil {
		addr, _ = netip.ParseAddr(strings.ReplaceAll(label, "-", ":"))
	}
	return addr.Unmap()
}

// complete returns the destination with the first search domain under which the log knows it. A name stays as it is if
// the client has got addresses for it.
func (r resolver) complete(q Question) Party {
	e := q.From.Endpoint
	if q.To.spelling != relative || e == nil || q.To.IsService() || len(LearnedAs(r.view, e, q.To.Name)) > 0 {
		return q.To
	}
	for _, domain := range []string{e.Ref.Namespace + ".svc" + clusterDomain, "svc" + clusterDomain, clusterDomain[1:]} {
		full, err := dnsName(q.To.Name + domain + ".")
		if err != nil {
			continue
		}
		asked := q
		asked.To = full
		known, _ := r.knowsService(asked) // in a damaged log, a deleted service is unknown
		if _, members := r.members(full); known || len(members) > 0 || full.AddrInName().IsValid() {
			return full
		}
	}
	return q.To
}

// members returns the backends that a name such as db-0.db.shop.svc.cluster.local stands for, and their service.
func (r resolver) members(p Party) (x *fsm.Service, members []*fsm.Backend) {
	l := p.labels()
	if len(l) != 4 || l[3] != "svc" {
		return nil, nil
	}
	x, ok := r.view.Service(fsm.ServiceRef{Namespace: l[2], Name: l[1]})
	if !ok {
		return nil, nil
	}
	for _, b := range r.view.BackendsOf(x.Ref) {
		if b.Hostname == l[0] || b.Hostname == "" && (x.Set.Headless && b.Name == l[0] || b.Addr == dashed(l[0])) {
			members = append(members, b)
		}
	}
	return x, members
}

// otherName answers for a DNS name that is not a service's: that of a container, or one that only queries explain.
func (r resolver) otherName(q Question) (a *Answer, err error) {
	if q.To.spelling == verbatim {
		return askName(r.view, q, r.address)
	}
	name := &Name{Asked: q.To.Name, Judged: q.To.AddrInName()}
	x, members := r.members(q.To)
	switch {
	case name.Judged.IsValid():
		q.To = partyAt(r.view, name.Judged)
		a, err = r.address(q)
	case len(members) > 0:
		a, err = r.member(q, x, members)
	default:
		return r.learnedName(q)
	}
	if err == nil {
		a.Name = name
	}
	return a, err
}

// member answers for the name of one backend, which the client dials at the port of the question.
func (r resolver) member(q Question, x *fsm.Service, members []*fsm.Backend) (*Answer, error) {
	var chosen []projections.ChosenBackend
	for _, b := range members {
		if b.Ready {
			chosen = append(chosen, projections.ChosenBackend{Backend: b, At: netip.AddrPortFrom(b.Addr, q.Port)})
		}
	}
	if len(chosen) > 0 {
		return r.backends(q, x, r.clientOf(q.From), chosen)
	}
	a := r.unanswered(q, x.Ref)
	a.cite(members[0].Revision, "%s is a backend of service %s", members[0].Addr, x.Ref)
	return a.conclude(ResultNoBackend, "%s has no address, because that backend of service %s is not ready.", q.To, x.Ref), nil
}

// learnedName answers from the client's queries. Without them, a name in the cluster's domain stands for nobody, unless
// a rule expects it.
func (r resolver) learnedName(q Question) (*Answer, error) {
	a, err := askName(r.view, q, r.address)
	inCluster := q.To.IsService() || strings.HasSuffix(q.To.Name, clusterDomain+".") || strings.HasSuffix(q.To.Name, ".svc.")
	if err == nil && inCluster && len(a.Name.Known) == 0 && len(a.Name.Selected) == 0 {
		return nil, fmt.Errorf("to: %s: %w at revision %d; no service or backend has this name", q.To, ErrParty, r.view.Revision())
	}
	return a, err
}

// clusterDNS follows the client's query to the DNS service of the cluster, unless its policy points to another server.
func (r resolver) clusterDNS(q Question, a *Answer) error {
	e := q.From.Endpoint
	waits := a.Result == ResultNotLookedUp || a.Result == ResultNoDNSRule
	if _, exists := r.view.Service(dnsService); !exists || e == nil || e.Cluster() != "" || !a.Allowed() && !waits {
		return nil
	}
	query, err := r.serviceByName(Question{From: q.From, To: Party{Service: dnsService}, Protocol: policy.ProtoUDP, Port: dnsPort, TimeNS: q.TimeNS})
	if errors.Is(err, ErrFamily) {
		return nil
	}
	if err != nil || query.Allowed() {
		return err
	}
	// DNS rules that do not apply to a backend are for another server.
	asks := query.Egress.Allowed && (a.Name.Query == QueryUnchecked || query.Egress.DNSRules != nil)
	switch {
	case query.Result == ResultPolicy && asks:
		a.refuseQuery(policy.Ingress, &query.Ingress, query.To)
	case query.Result == ResultPolicy && !query.Egress.Allowed && !r.opensOtherServer(e):
		a.refuseQuery(policy.Egress, &query.Egress, q.From)
	default:
		a.assume("If %s asks service %s, DNS queries fail. %s", q.From, dnsService, query.Text)
		return nil
	}
	a.Name.Query = QueryDropped
	a.assume("The client is taken to ask service %s over UDP, as is the default of Kubernetes.", dnsService)
	a.conclude(ResultDNSRefused, "%s cannot look up %s, because service %s does not get the query. %s", q.From, q.To, dnsService, query.Text)
	return nil
}

// opensOtherServer reports whether a rule of a client may be meant for a DNS server: it names the port, or it opens all
// ports of something else than containers.
func (r resolver) opensOtherServer(e *fsm.Endpoint) bool {
	machines := func(p policy.Peer) bool { return p.CIDR.IsValid() || p.Entity != "" }
	for _, rule := range egressRules(r.view, e) {
		if !rule.Section.Denies() && !rule.Section.Passes() && (rule.AllPorts && (rule.AnyPeer || slices.ContainsFunc(rule.Peers, machines)) ||
			slices.ContainsFunc(rule.Ports, func(p policy.Port) bool { return carriesDNS(p, policy.ProtoUDP) })) {
			return true
		}
	}
	return false
}
