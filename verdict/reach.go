package verdict

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict/finding"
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
	// Withheld says, by node, why nodes with a BGP advertisement for an address of a service do not announce it.
	Withheld(view fsm.View, x *fsm.Service, addr netip.Addr) map[string]string
	// Redirects returns the local redirects of the cluster's CNI. Only a recorder's log has some.
	Redirects(view fsm.View) []*recorded.Redirect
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
	known := map[fsm.EndpointRef]*projections.Tables{} // each backend and each family needs the same tables
	once := func(e *fsm.Endpoint) (t *projections.Tables, err error) {
		t = known[e.Ref]
		if t != nil {
			return t, nil
		}
		t, err = tables(e)
		if err == nil && (e == q.From.Endpoint || e == q.To.Endpoint) {
			known[e.Ref] = t
		}
		return t, err
	}
	return resolver{view: view, ask: func(q Question) (*Answer, error) { return Ask(view, once, q) }}.families(q)
}

// resolver has the steps of [Reach]. Each step ends the answer, or calls the next one.
type resolver struct {
	view fsm.View
	// ask is [Ask] for a destination that is neither a DNS name nor a service.
	ask func(Question) (*Answer, error)
	// atAnyNode says that a client outside may send its packets to each node, not only to those that announce the address.
	atAnyNode bool
}

func (r resolver) reach(q Question) (*Answer, error) {
	if err := q.From.checkClient(); err != nil {
		return nil, err
	}
	hostless := q.Request != nil && q.Request.Host == ""
	if hostless {
		request := *q.Request
		request.Host, q.Request = hostHeader(q), &request
	}
	dialled := q.To
	q.To = r.complete(q)
	a, err := r.destination(q)
	if err != nil {
		return nil, err
	}
	if q.To.Name != dialled.Name {
		a.assume(finding.Resolver{Kind: finding.SearchDomain, Client: q.From.String(), Tried: dialled.String(), Name: q.To.String()})
	}
	if hostless {
		a.assumeHost(q.Request.Host)
	}
	if a.Name != nil && a.Allowed() {
		return r.otherAddresses(q, a)
	}
	return a, nil
}

// hostHeader returns the host that a client sends to what it dials; "" if the question has no name or address.
func hostHeader(q Question) string {
	switch {
	case q.To.Name != "":
		return strings.TrimSuffix(fmt.Sprintf("%s:%d", q.To, q.Port), ":80")
	case q.To.Addr.IsValid():
		return strings.TrimSuffix(netip.AddrPortFrom(q.To.Addr, q.Port).String(), ":80")
	}
	return ""
}

// destination chooses the first step for what the client dials.
func (r resolver) destination(q Question) (*Answer, error) {
	switch {
	case q.To.Name != "":
		return r.name(q)
	case r.aliasOf(q.To) != nil:
		q.To.Name, q.To.spelling = NameOfService(q.To.Service), absolute
		return r.name(q)
	case q.To.IsService():
		return r.serviceByName(q)
	}
	return r.address(q)
}

// name answers for a DNS name. The client must be able to look it up, and to reach what the name stands for.
func (r resolver) name(q Question) (*Answer, error) {
	a, err := r.owner(q)
	if err != nil {
		return nil, err
	}
	if err := r.lookUp(q, a); err != nil {
		return nil, err
	}
	noAddress := a.Service == nil && !a.Name.Judged.IsValid()
	if noAddress && (a.Allowed() || a.Result == ResultPolicy) {
		a.assume(finding.Resolver{Kind: finding.NoAddress, Name: q.To.String()})
	}
	return a, nil
}

// owner answers for whoever has a DNS name.
func (r resolver) owner(q Question) (*Answer, error) {
	if r.aliasOf(q.To) != nil {
		return r.alias(q)
	}
	ofService, err := r.knowsService(q)
	if err != nil {
		return nil, err
	}
	if !ofService {
		return r.otherName(q)
	}
	a, err := r.serviceByName(q)
	if err == nil {
		a.Name = &Name{Asked: q.To.fullName()}
	}
	return a, err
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
	if q.To.Addr.IsLoopback() {
		return r.loopback(q)
	}
	_, to, _, err := addresses(q)
	if err != nil {
		return nil, err
	}
	q.To = q.To.ofNodeAt(to)
	if !q.To.Addr.IsValid() {
		return r.policy(q)
	}
	c := r.clientOf(q.From)
	node := nodeAt(r.view, to, c.node)
	if x, f, ok := r.frontendAt(to, q, node); ok {
		return r.service(q, x, c, []fsm.Frontend{f})
	}
	if redirect, chosen := r.redirected(q, recorded.Dialled{Addr: to}); redirect != nil {
		q.To, q.Port = r.backendParty(chosen[0].Backend, c), chosen[0].At.Port()
		a, err := r.policy(q)
		return byRedirect(redirect, a, err)
	}
	if f, ok := r.hostFrontendAt(to, q, node); ok {
		return r.hostPort(q, c, node, f)
	}
	if q.To.Endpoint != nil {
		return r.policy(q)
	}
	if node == nil && isPing(q) {
		if a, err := r.ping(q, c); a != nil || err != nil {
			return a, err
		}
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
	if r.released(a, node); node == nil && a.Result != ResultNoService {
		r.vacant(a)
		r.unassigned(a, c)
	}
	if !a.Allowed() {
		return a, nil
	}
	if settings := r.view.Settings(); node != nil && hasPorts(q.Protocol) {
		a.assume(finding.Portmap)
	} else if node == nil && (settings.ServiceIPv4.Contains(to) || settings.ServiceIPv6.Contains(to)) {
		a.assume(finding.Address{Kind: finding.UnusedIP, Server: to.String()})
	} else if node == nil && c.scope == abi.ScopeOutside && len(a.Assumptions) == 0 {
		a.assume(finding.NoEndInCluster)
	}
	return a, nil
}

// loopback answers for an address that never leaves the client. Only a node itself has node ports and host ports there,
// as in translate() in bpf/socket.c.
func (r resolver) loopback(q Question) (*Answer, error) {
	c := r.clientOf(q.From)
	a := &Answer{Question: q, Revision: r.view.Revision(), Egress: sideItself, Ingress: sideItself}
	if x, f, ok := r.frontendAt(q.To.Addr, q, c.node); ok && c.node != nil {
		if q.From.Endpoint == nil {
			return r.service(q, x, c, []fsm.Frontend{f})
		}
		a.cite(x.Revision, "service %s gets its node port", x.Ref)
		a.assume(finding.OwnListener{Client: q.From.String()})
		f := finding.OwnLoopback{Client: q.From.String(), Server: q.To.String(), Service: x.Ref.String(), Port: fmt.Sprint(q.Port)}
		return a.conclude(ResultNoService, f), nil
	}
	if f, ok := r.hostFrontendAt(q.To.Addr, q, c.node); ok && q.From.Endpoint == nil {
		return r.hostPort(q, c, c.node, f)
	}
	a.assume(finding.Address{Kind: finding.IsLoopback, Server: q.To.String()})
	return a.conclude(ResultAllowed, finding.Loopback{Client: q.From.String()}), nil
}

// vacant ends the answer if the destination, which is no endpoint and no node, is in a node's range for containers.
func (r resolver) vacant(a *Answer) {
	addr := a.To.Addr
	for n := range r.view.Nodes() {
		if !n.Left && slices.ContainsFunc(n.EndpointCIDRs, func(p netip.Prefix) bool { return p.Contains(addr) && addr != p.Addr().Next() }) {
			if a.Allowed() {
				a.assume(finding.OtherOwner)
			}
			a.conclude(ResultNoEndpoint, finding.NoEndpoint{Server: addr.String(), Node: n.Name})
			return
		}
	}
}

// unassigned looks whether the destination is an address of a pool that no service has. That ends the answer for a
// client outside the cluster. A client in the cluster may mean a machine with that address.
func (r resolver) unassigned(a *Answer, c client) {
	addr := a.To.Addr
	pool, ok := r.view.PoolOf(addr)
	if !ok || !a.Allowed() || len(r.view.ServicesWithAddress(addr)) > 0 {
		return
	}
	a.cite(pool.Revision, "%s has %s", pool, addr)
	if c.scope != abi.ScopeOutside {
		a.assume(finding.Address{Kind: finding.UnusedPoolIP, Server: addr.String(), Pool: pool.String()})
		return
	}
	a.assume(finding.OtherOwner)
	a.conclude(ResultNoService, finding.Address{Kind: finding.Unassigned, Server: addr.String(), Pool: pool.String()})
}

// policy is the last step.
func (r resolver) policy(q Question) (*Answer, error) {
	a, err := r.ask(q)
	if err != nil {
		return nil, err
	}
	r.assumePortless(a)
	own, source := r.sender(a)
	if own == nil {
		return r.betweenNodes(a.concludePolicy()), r.gapOfRoute(a)
	}
	q.From, q.To = source, a.To
	arrives, err := r.ask(q)
	if err != nil {
		return nil, err
	}
	a.Ingress = arrives.Ingress
	a.cite(own.Revision, "ingress: at other nodes, %s has the address of its node %s", a.From, own.Name)
	if source.Identity != 0 {
		a.assume(finding.Source{Kind: finding.Unmanaged, Subject: a.From.String()})
		return a.concludePolicy(), nil
	}
	if a.concludePolicy(); a.Egress.Allowed && (!a.Ingress.Allowed || a.Ingress.Audited) {
		a.add(finding.Source{Kind: finding.AsRemoteNode, Subject: a.From.String(), Nodes: []string{own.Name}})
	}
	return a, nil
}

// sender returns the client's node, and who the client is for the destination. The node is nil if the client is itself.
func (r resolver) sender(a *Answer) (own *fsm.Node, source Party) {
	own, source = r.masquerade(a)
	if own != nil && r.isNamed(a, own, &source) {
		return nil, source
	}
	return own, source
}

// masquerade returns the node of a container, and what the container is for the policy of the other node that it
// dials. The node is nil if there is no such policy, or if the container keeps its address, as it does to a gateway
// and to its own node.
func (r resolver) masquerade(a *Answer) (own *fsm.Node, source Party) {
	to := a.To.Addr
	if a.From.Endpoint == nil || a.To.Endpoint != nil || a.Ingress.Reason == NoPolicy {
		return nil, source
	}
	own, known := r.view.Node(a.From.Endpoint.Node)
	if !known || hasAddress(own, to) {
		return nil, source
	}
	other := nodeAt(r.view, to, nil)
	if other == nil || slices.ContainsFunc(other.EndpointCIDRs, func(p netip.Prefix) bool { return p.Contains(to) }) {
		return nil, source
	}
	for _, addr := range slices.Concat(own.TunnelAddresses, own.Addresses) {
		if addr.Is6() == to.Is6() {
			return own, Party{Addr: addr}
		}
	}
	return nil, source
}

// isNamed reports whether the node that a container dials knows it as itself, as after send_named() in
// bpf/include/tunnel/named.h. If that node knows only that it is some container, isNamed changes source.
func (r resolver) isNamed(a *Answer, own *fsm.Node, source *Party) bool {
	other := nodeAt(r.view, a.To.Addr, nil)
	canName := r.view.Corrected(fsm.CorrectionExactPeers) && len(own.TunnelAddresses) > 0 && len(other.TunnelAddresses) > 0
	if !canName || !slices.Contains(other.Addresses, a.To.Addr) {
		return false
	}
	if !slices.Contains(other.TunnelAddresses, a.To.Addr) {
		a.assume(finding.Source{
			Kind:    finding.OtherLink,
			Server:  a.To.Addr.String(),
			Nodes:   []string{own.Name, other.Name},
			Subject: a.From.String(),
		})
	}
	if a.From.Endpoint.Private() {
		*source = Party{Identity: abi.IdentityUnmanaged}
	}
	return source.Identity == 0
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
			a.assume(finding.Gap{Kind: finding.UnknownOwner, Detail: err.Error()})
		}
		for _, f := range all {
			whole := node == nil && f.Kind != fsm.FrontendExternal // nothing else was at that address
			if !whole && (f.Port != a.Port || f.Protocol != a.Protocol) {
				continue
			}
			if a.Allowed() {
				a.assume(finding.OtherListener)
			}
			a.cite(f.Revision, "service %s loses %s, port %s", f.Service, a.To.Addr, portText(f.Port, f.Protocol))
			what := finding.AddressLost
			if _, exists := r.view.Service(f.Service); !exists {
				what = finding.AddressDeleted
			}
			a.conclude(ResultNoService, stateOf(what, f.Service))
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
	f := finding.NoPort{Service: x.Ref.String(), Port: portText(q.Port, q.Protocol)}
	for _, p := range x.Set.Ports {
		f.Ports = append(f.Ports, portText(uint16(p.Port), uint8(p.Protocol)))
	}
	return a.conclude(ResultNoPort, f)
}

// noService answers for the name of a service that does not exist.
func (r resolver) noService(q Question) (*Answer, error) {
	var deleted log.Revision
	var err error
	if q.Lookups != nil {
		deleted, err = q.Lookups.Deleted(r.view, q.To.Service)
		if err != nil {
			return nil, err
		}
	}
	if deleted == 0 {
		return nil, fmt.Errorf("to: service %s: %w at revision %d", q.To.Service, ErrParty, r.view.Revision())
	}
	a := r.unanswered(q, q.To.Service)
	a.cite(deleted, "service %s is deleted", q.To.Service)
	return a.conclude(ResultNoService, stateOf(finding.ServiceDeleted, q.To.Service)), nil
}

func hasPorts(protocol uint8) bool {
	return protocol != policy.ProtoICMP && protocol != policy.ProtoICMPv6 && !policy.IsPortless(protocol)
}

// unspecified returns the address of node ports in the family of a.
func unspecified(a netip.Addr) netip.Addr {
	if a.Is6() {
		return netip.IPv6Unspecified()
	}
	return netip.IPv4Unspecified()
}
