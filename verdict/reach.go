package verdict

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Lookups tell [Reach] what it cannot read in a View. Package audit has them for any revision.
type Lookups interface {
	// Deleted returns the last revision up to the View's that deleted a service; 0 if there is none.
	Deleted(view fsm.View, ref fsm.ServiceRef) (log.Revision, error)
	// Released returns the frontends that had an address, and that have ended up to the View's revision. The last one to
	// end comes first. Node ports have the unspecified address. With an error, some may be missing.
	Released(view fsm.View, addr netip.Addr) ([]ReleasedFrontend, error)
	// Advertisers returns the nodes that advertise an address of a service by BGP.
	Advertisers(view fsm.View, x *fsm.Service, addr netip.Addr) []*fsm.Node
}

// ReleasedFrontend is a frontend that a service no longer has.
type ReleasedFrontend struct {
	fsm.Frontend
	Service  fsm.ServiceRef
	Revision log.Revision // of the event that ended it
}

// Reach answers whether q.From can reach q.To, which is whatever a client dials, and why. The tables must belong to
// the View. The error is ErrFamily, ErrParty, or an error from tables or q.Lookups.
func Reach(view fsm.View, tables TablesOf, q Question) (*Answer, error) {
	known := map[fsm.EndpointRef]*projections.Tables{} // each backend needs the client's tables
	once := func(e *fsm.Endpoint) (t *projections.Tables, err error) {
		if t = known[e.Ref]; t != nil {
			return t, nil
		}
		if t, err = tables(e); err == nil && e == q.From.Endpoint {
			known[e.Ref] = t
		}
		return t, err
	}
	return resolver{view, func(q Question) (*Answer, error) { return Ask(view, once, q) }}.reach(q)
}

// resolver has the steps of [Reach]. Each step ends the answer, or calls the next one.
type resolver struct {
	view fsm.View
	// ask is [Ask] for a destination that is neither a DNS name nor a service.
	ask func(Question) (*Answer, error)
}

func (r resolver) reach(q Question) (*Answer, error) {
	if err := q.From.checkClient(); err != nil {
		return nil, err
	}
	x, exists := r.view.Service(q.To.Service)
	switch {
	case exists && x.Set.Type == eventpb.ServiceType_EXTERNAL_NAME:
		return r.alias(q, x)
	case q.To.Name != "":
		return r.name(q)
	case q.To.IsService():
		return r.serviceByName(q)
	}
	return r.address(q)
}

// alias answers for a service of type ExternalName. The client learns the addresses under the service's own name.
func (r resolver) alias(q Question, x *fsm.Service) (*Answer, error) {
	q.To = Party{Name: NameOfService(x.Ref)}
	a, err := r.name(q)
	if err == nil {
		a.cite(x.Revision, "service %s is an alias of %s", x.Ref, x.Set.ExternalName)
		a.assume("Service %s is an alias of %s; the log knows its addresses only from the client's DNS queries.", x.Ref, x.Set.ExternalName)
	}
	return a, err
}

// name answers for a DNS name. The client must be able to look it up, and to reach what the name stands for.
func (r resolver) name(q Question) (a *Answer, err error) {
	ofService, err := r.knowsService(q)
	if err != nil {
		return nil, err
	}
	if !ofService {
		a, err = askName(r.view, q, r.address)
	} else if a, err = r.serviceByName(q); err == nil {
		a.Name = &Name{Asked: NameOfService(q.To.Service)}
	}
	if err != nil {
		return nil, err
	}
	return a, r.lookUp(q, a)
}

// knowsService reports whether the destination is a service that exists, or that has existed.
func (r resolver) knowsService(q Question) (bool, error) {
	if _, exists := r.view.Service(q.To.Service); exists || !q.To.IsService() || q.Lookups == nil {
		return exists, nil
	}
	deleted, err := q.Lookups.Deleted(r.view, q.To.Service)
	return deleted != 0, err
}

// address answers for a destination that is neither a DNS name nor a service's name. A service may have its address.
func (r resolver) address(q Question) (*Answer, error) {
	_, to, _, err := addresses(q)
	if err != nil {
		return nil, err
	}
	if q.To = q.To.ofNodeAt(to); !q.To.Addr.IsValid() {
		return r.policy(q)
	}
	c := r.clientOf(q.From)
	node := nodeAt(r.view, to, c.node)
	if x, f, ok := r.frontendAt(to, q, node); ok {
		return r.service(q, x, c, []fsm.Frontend{f})
	}
	if q.To.Endpoint != nil {
		return r.policy(q)
	}
	if node == nil {
		for _, x := range r.view.ServicesWithAddress(to) {
			if slices.Contains(x.ClusterIPs, to) || slices.Contains(x.LoadBalancerIPs, to) {
				return r.noPort(q, x), nil
			}
		}
	}
	a, err := r.policy(q)
	if err != nil {
		return nil, err
	}
	if r.released(a, node); !a.Allowed() {
		return a, nil
	}
	if settings := r.view.Settings(); node != nil && hasPorts(q.Protocol) {
		a.assume("If this is a host port, the policy of the container behind it applies too; the log does not know host ports.")
	} else if node == nil && (settings.ServiceIPv4.Contains(to) || settings.ServiceIPv6.Contains(to)) {
		a.assume("%s is in the range of cluster IPs, but no service has it. This is the answer for a machine with that address.", to)
	}
	return a, nil
}

// policy is the last step.
func (r resolver) policy(q Question) (*Answer, error) {
	a, err := r.ask(q)
	if err != nil {
		return nil, err
	}
	return a.concludePolicy(), nil
}

// released ends the answer if the destination was a frontend of a service. node has the address now; it may be nil.
func (r resolver) released(a *Answer, node *fsm.Node) {
	if a.Lookups == nil {
		return
	}
	addrs := []netip.Addr{a.To.Addr}
	if node != nil {
		addrs = append(addrs, unspecified(a.To.Addr))
	}
	for _, addr := range addrs {
		all, err := a.Lookups.Released(r.view, addr)
		if err != nil && addr == a.To.Addr {
			a.assume("It is not known whether a service had this address: %v.", err)
		}
		for _, f := range all {
			whole := node == nil && f.Kind != fsm.FrontendExternal // nothing else was at that address
			if !whole && (f.Port != a.Port || f.Protocol != a.Protocol) {
				continue
			}
			if a.Allowed() {
				a.assume("If something outside the log answers there now, policy allows the connection to it.")
			}
			a.cite(f.Revision, "service %s loses %s, port %s", f.Service, a.To.Addr, portText(f.Port, f.Protocol))
			what := "has lost this address and port"
			if _, exists := r.view.Service(f.Service); !exists {
				what = "had this address, and was deleted"
			}
			a.conclude(ResultNoService, "Service %s %s.", f.Service, what)
			return
		}
	}
}

// unanswered returns the answer for a connection that ends before it meets any policy.
func (r resolver) unanswered(q Question, service fsm.ServiceRef) *Answer {
	none := Side{Reason: NotEvaluated}
	return &Answer{
		Question: q,
		Revision: r.view.Revision(),
		Egress:   none,
		Ingress:  none,
		Service:  &Service{Ref: service, Port: q.Port},
	}
}

func (r resolver) noPort(q Question, x *fsm.Service) *Answer {
	a := r.unanswered(q, x.Ref)
	a.cite(x.Revision, "service %s gets its ports", x.Ref)
	has := "no port"
	for i, p := range x.Set.Ports {
		if text := portText(uint16(p.Port), uint8(p.Protocol)); i == 0 {
			has = text
		} else {
			has += ", " + text
		}
	}
	return a.conclude(ResultNoPort, "Service %s has no port %s; it has %s.", x.Ref, portText(q.Port, q.Protocol), has)
}

// noService answers for the name of a service that does not exist.
func (r resolver) noService(q Question) (*Answer, error) {
	var deleted log.Revision
	var err error
	if q.Lookups != nil {
		if deleted, err = q.Lookups.Deleted(r.view, q.To.Service); err != nil {
			return nil, err
		}
	}
	if deleted == 0 {
		return nil, fmt.Errorf("to: service %s: %w at revision %d", q.To.Service, ErrParty, r.view.Revision())
	}
	a := r.unanswered(q, q.To.Service)
	a.cite(deleted, "service %s is deleted", q.To.Service)
	return a.conclude(ResultNoService, "Service %s was deleted.", q.To.Service), nil
}

func hasPorts(protocol uint8) bool {
	return protocol != policy.ProtoICMP && protocol != policy.ProtoICMPv6
}

// unspecified returns the address of node ports in the family of a.
func unspecified(a netip.Addr) netip.Addr {
	if a.Is6() {
		return netip.IPv6Unspecified()
	}
	return netip.IPv4Unspecified()
}
