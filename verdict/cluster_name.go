package verdict

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict/finding"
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

// exportedDomain ends the names of exported services.
const exportedDomain = ".svc." + clusterset.Zone

// splitName returns the service below which a DNS name without the last dot is, and the labels before the service's
// name. The service is the zero value if there is none.
func splitName(name string) (ref fsm.ServiceRef, before []string) {
	rest, exported := strings.CutSuffix(name, exportedDomain)
	rest, own := strings.CutSuffix(strings.TrimSuffix(rest, clusterDomain), ".svc")
	labels := strings.Split(rest, ".")
	n := len(labels)
	if own == exported || n < 2 {
		return ref, nil
	}
	ref = (fsm.ServiceRef{Namespace: labels[n-1], Name: labels[n-2]})
	if exported {
		ref.Name = clusterset.DerivedName(ref)
	}
	return ref, labels[:n-2]
}

// ServiceAbove returns the service that has a DNS name, or whose pod has it; the zero value if there is none.
func ServiceAbove(name string) fsm.ServiceRef {
	ref, _ := splitName(strings.TrimSuffix(name, "."))
	return ref
}

// serviceOfName returns the service for which a DNS name without the last dot stands; the zero value if there is none.
func serviceOfName(name string) fsm.ServiceRef {
	if ref, before := splitName(name); len(before) == 0 {
		return ref
	}
	return fsm.ServiceRef{}
}

// NameOfService returns the DNS name of a service, as in [Party.Name].
func NameOfService(ref fsm.ServiceRef) string {
	return ref.Name + "." + ref.Namespace + ".svc" + clusterDomain + "."
}

// fullName returns the name in the query that the DNS server answers with addresses.
func (p Party) fullName() string {
	if p.IsService() && strings.HasSuffix(p.Name, ".svc.") {
		return NameOfService(p.Service)
	}
	return p.Name
}

// inCluster reports whether only the cluster's DNS knows a party's name.
func (p Party) inCluster() bool {
	return strings.HasSuffix(p.Name, clusterDomain+".") || strings.HasSuffix(p.Name, exportedDomain+".") || strings.HasSuffix(p.Name, ".svc.")
}

// searchDomains returns the search domains that Kubernetes gives to a container, in order.
func searchDomains(e *fsm.Endpoint) []string {
	return []string{e.Ref.Namespace + ".svc" + clusterDomain, "svc" + clusterDomain, clusterDomain[1:]}
}

// labels returns the labels of a party's DNS name, without the cluster's domain.
func (p Party) labels() []string {
	return strings.Split(strings.TrimSuffix(strings.TrimSuffix(p.Name, "."), clusterDomain), ".")
}

// MayNeed reports whether the answer of [Reach] for a DNS name may depend on a service and its backends. If that service
// is an alias, the answer also depends on what its target needs.
func (p Party) MayNeed(ref fsm.ServiceRef) bool {
	l := p.labels()
	below, _ := splitName(strings.TrimSuffix(p.Name, "."))
	if p.Name != "" && (mayServeDNS(ref) || ref == below) {
		return true
	}
	if len(l) < 2 {
		return false
	}
	namesService := ref.Name == l[0] && ref.Namespace == l[1]
	namesMember := ref.Name == l[1] && (len(l) == 2 || ref.Namespace == l[2])
	return namesService || namesMember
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
		addr, _ = netip.ParseAddr(strings.ReplaceAll(label, "-", ":")) // zero if the label is no address
	}
	return addr.Unmap()
}

// complete returns the destination with the first search domain under which the log knows it. A name stays as it is if
// the client has got addresses for it.
func (r resolver) complete(q Question) Party {
	e := q.From.Endpoint
	maySearch := q.To.spelling == relative && e != nil && !q.To.IsService()
	if !maySearch || len(LearnedAs(r.view, e, q.To.Name)) > 0 {
		return q.To
	}
	for _, domain := range searchDomains(e) {
		full, err := dnsName(q.To.Name + domain + ".") // too long with this domain
		if err != nil {
			continue
		}
		asked := q
		asked.To = full
		known, _ := r.knowsService(asked) // in a damaged log, a deleted service is unknown
		if _, members := r.members(full); known || len(members) > 0 || full.AddrInName().IsValid() {
			full.dialled, full.spelling = q.To.Name, relative
			return full
		}
	}
	return q.To
}

// members returns the backends that a name stands for, and their service. Such names are db-0.db.shop.svc.cluster.local
// and db-0.CLUSTER.db.shop.svc.clusterset.local.
func (r resolver) members(p Party) (x *fsm.Service, members []*fsm.Backend) {
	ref, l := splitName(strings.TrimSuffix(p.Name, "."))
	x, ok := r.view.Service(ref)
	if !ok {
		return nil, nil
	}
	exported := strings.HasSuffix(p.Name, exportedDomain+".")
	for list, b := range r.view.BackendsOf(x.Ref) {
		fitsLocal := !exported && len(l) == 1
		fitsExported := exported && len(l) == 2 && l[1] == cmp.Or(list.Cluster(), r.view.Cluster())
		if (fitsLocal || fitsExported) && answersTo(x, b, l[0]) {
			members = append(members, b)
		}
	}
	return x, members
}

// answersTo reports whether a label names a backend: its hostname, or without one its pod or its address.
func answersTo(x *fsm.Service, b *fsm.Backend, label string) bool {
	if b.Hostname == label {
		return true
	}
	byPodName := x.Set.Headless && b.Name == label
	return b.Hostname == "" && (byPodName || b.Addr == dashed(label))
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
	return a.conclude(ResultNoBackend, finding.MemberNotReady{Name: q.To.String(), Service: x.Ref.String()}), nil
}

// learnedName answers from the client's queries. Without them, a name in the cluster's domain stands for nobody, unless
// a rule expects it.
func (r resolver) learnedName(q Question) (*Answer, error) {
	a, err := askName(r.view, q, r.address)
	inCluster := err == nil && q.To.inCluster()
	if inCluster && len(a.Name.Known) == 0 && len(a.Name.Selected) == 0 {
		return nil, fmt.Errorf("to: %s: %w at revision %d; no service or backend has this name", q.To, ErrParty, r.view.Revision())
	}
	return a, err
}
