package verdict

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict/finding"
)

// Service is the part of an answer that is about the service which the client dials.
type Service struct {
	Ref  fsm.ServiceRef
	Port uint16 // that the client dials
	// Backends are those that may get the connection, sorted by address. Each is the answer for one of them.
	Backends []*Answer
	// Judged is the address and port of the backend that explains the result: the first denied one, else the first with
	// a limit, else the first. It is not valid if there are no backends.
	Judged netip.AddrPort
	// Blocked are the health checks that have failed, and whose probes policy denies. It is set if there are no backends.
	Blocked []Probe
}

// maxListed limits how many backends a text lists.
const maxListed = 5

// serviceByName answers for all frontends at which the client can dial a port of a service: its cluster IPs or, from
// outside, its other addresses and node ports.
func (r resolver) serviceByName(q Question) (*Answer, error) {
	x, ok := r.view.Service(q.To.Service)
	if !ok {
		return r.noService(q)
	}
	i := slices.IndexFunc(x.Set.Ports, func(p *eventpb.ServicePort) bool {
		return p.Port == uint32(q.Port) && p.Protocol == uint32(q.Protocol)
	})
	switch {
	case x.Set.Headless && q.To.Name != "":
		return r.unbalanced(q, x, nil)
	case i < 0:
		return r.noPort(q, x), nil
	case !x.Balanced():
		return r.unbalanced(q, x, x.Set.Ports[i])
	}
	c := r.clientOf(q.From)
	var cluster, exposed []fsm.Frontend
	otherFamily := false
	for _, f := range r.view.Frontends(x) {
		_, sameFamily := q.From.address(f.Addr.Is6())
		switch {
		case f.For != x.Set.Ports[i]:
		case !sameFamily:
			otherFamily = true
		case f.Kind == fsm.FrontendCluster:
			cluster = append(cluster, f)
		case len(exposed) == 0 || exposed[0].Kind == f.Kind: // a load balancer comes before the node port behind it
			exposed = append(exposed, f)
		}
	}
	switch {
	case c.scope == abi.ScopeOutside && len(exposed) > 0 && q.To.Name == "", len(cluster) == 0 && len(exposed) > 0:
		return r.chosenFrontends(q, x, c, exposed)
	case len(cluster) > 0:
		return r.chosenFrontends(q, x, c, cluster)
	case otherFamily:
		return nil, fmt.Errorf("%s to %s: %w", q.From, q.To, ErrFamily)
	}
	a := r.unanswered(q, x.Ref)
	a.cite(x.Revision, "service %s gets its addresses", x.Ref)
	return a.conclude(ResultNoService, stateOf(finding.NoFrontend, x.Ref)), nil
}

// unbalanced answers for a service whose backends the client or another proxy chooses. If port is nil, the client
// dials them at the port of the question.
func (r resolver) unbalanced(q Question, x *fsm.Service, port *eventpb.ServicePort) (*Answer, error) {
	var chosen []projections.ChosenBackend
	for l, b := range r.view.BackendsOf(x.Ref) {
		ports := l.PortsOf(b)
		if port == nil {
			ports = []fsm.BackendPort{{Protocol: q.Protocol, Port: q.Port}}
		}
		for _, p := range ports {
			if b.Usable() && p.Name == port.GetName() && p.Protocol == q.Protocol {
				chosen = append(chosen, projections.ChosenBackend{Backend: b, At: netip.AddrPortFrom(b.Addr, p.Port)})
			}
		}
	}
	if len(chosen) == 0 {
		return r.noBackend(q, x)
	}
	return r.backends(q, x, r.clientOf(q.From), chosen)
}

// service answers for frontends of a service, in the order of open_service() in bpf/include/uplink/balancer.h. If the client
// may arrive at several frontends or nodes, it gets the backends of all those that have some: load balancers and
// clients avoid the others.
func (r resolver) service(q Question, x *fsm.Service, c client, frontends []fsm.Frontend) (*Answer, error) {
	if _, ok := r.view.AdvertisesClusterIPs(x); !ok && c.scope == abi.ScopeOutside && frontends[0].Kind == fsm.FrontendCluster {
		a := r.unanswered(q, x.Ref)
		a.cite(x.Revision, "service %s gets its addresses", x.Ref)
		return a.conclude(ResultNotAnnounced, stateOf(finding.OnlyInside, x.Ref)), nil
	}
	if f := frontends[0]; f.Kind == fsm.FrontendCluster {
		if redirect, chosen := r.redirected(q, recorded.Dialled{Service: x.Ref, Addr: f.Addr, PortName: f.For.GetName()}); redirect != nil {
			a, err := r.backends(q, x, c, chosen)
			return byRedirect(redirect, a, err)
		}
	}
	limits := vip.LimitsIf(r.view.Corrected(fsm.CorrectionServiceLimits), x.Set)
	excluded := func(n *fsm.Node) bool { return !limits.ServedOn(n.PeerLabels()) }
	if c.node != nil && excluded(c.node) && frontends[0].Kind != fsm.FrontendCluster {
		c = client{scope: abi.ScopeOutside} // the packets leave the client's node as they are
	}
	served := limits.Nodes == ""
	var chosen []projections.ChosenBackend
	var last projections.Choice
	var best entry
	var bestAddr netip.Addr
	for i, f := range frontends {
		e := r.entryOf(q, x, c, f)
		e.nodes = slices.DeleteFunc(e.nodes, excluded)
		served = served || len(e.nodes) > 0
		if i == 0 || (best.unannounced != "" && e.unannounced == "") {
			best, bestAddr = e, f.Addr
		}
		for _, n := range e.nodes {
			last = projections.Choose(r.view, n, x, f, c.scope)
			chosen = append(chosen, last.Backends...)
		}
	}
	var a *Answer
	var err error
	switch {
	case !served:
		a = r.unanswered(q, x.Ref).conclude(ResultNoService, finding.OtherNodes{Service: x.Ref.String(), Labels: limits.Nodes})
		a.cite(x.Revision, "service %s selects its nodes", x.Ref)
	case last.Ranges && limits.Deny && inRanges(q.From, x.SourceRanges):
		a = r.unanswered(q, x.Ref).conclude(ResultSourceRange, rangesOf(finding.RangeRefuses, x))
		a.cite(x.Revision, "service %s gets its source ranges", x.Ref)
	case last.Ranges && !limits.Deny && !inRanges(q.From, x.SourceRanges):
		a = r.unanswered(q, x.Ref).conclude(ResultSourceRange, rangesOf(finding.RangeLacks, x))
		a.cite(x.Revision, "service %s gets its source ranges", x.Ref)
	case len(chosen) == 0:
		a, err = r.noBackend(q, x)
		if err == nil && last.Elsewhere && len(best.nodes) == 1 {
			a.conclude(ResultNoLocalBackend, noLocalBackend(x, best.nodes[0]))
		}
	default:
		a, err = r.backends(q, x, c, chosen)
	}
	if err != nil {
		return nil, err
	}
	a.Evidence = append(a.Evidence, best.evidence...)
	if a.Allowed() && last.Ranges && limits.Deny && !q.From.Addr.IsValid() {
		a.assume(rangesOf(finding.NotInRange, x))
	}
	switch {
	case a.Allowed() && best.unannounced != "":
		a.conclude(ResultNotAnnounced, finding.NotAnnounced{Service: x.Ref.String(), Server: bestAddr.String(), Detail: best.unannounced})
		a.assume(finding.OtherRoute)
	case a.Allowed() && best.assumed:
		a.assume(finding.Address{Kind: finding.NeedsRoute, Server: bestAddr.String()})
	case a.Allowed() && q.From.Endpoint == nil && c.node != nil:
		a.assume(finding.NoSocketLB)
	}
	if a.Allowed() && c.scope == abi.ScopeOutside {
		a.assume(finding.HostRules)
	}
	for _, n := range best.nodes {
		if found := r.view.Condition(n.Name); found.Wrong != "" && best.unannounced == "" && !best.assumed {
			a.cite(found.Revision, "node %s does not follow the log", n.Name)
			a.assume(finding.Gap{Kind: finding.NodeBehind, Nodes: []string{n.Name}, Detail: found.Wrong})
		}
	}
	kubeProxy(q, a, best.nodes)
	return a, nil
}

// kubeProxy adds a caveat if kube-proxy may translate a frontend at the nodes that get the client's packets. varve
// translates those of containers in any case.
func kubeProxy(q Question, a *Answer, nodes []*fsm.Node) {
	if q.KubeProxyNode == "" || q.From.Endpoint != nil {
		return
	}
	kind := finding.MaybeKubeProxy
	if slices.ContainsFunc(nodes, func(n *fsm.Node) bool { return n.Name == q.KubeProxyNode }) {
		kind = finding.KubeProxy
	}
	a.assume(finding.NodeSetting{Kind: kind, Node: q.KubeProxyNode})
}

// inRanges reports whether a client is in one of the ranges. A client without an address is only in a whole family.
func inRanges(p Party, ranges []netip.Prefix) bool {
	return slices.ContainsFunc(ranges, func(r netip.Prefix) bool {
		addr, sameFamily := p.address(r.Addr().Is6())
		return sameFamily && (r.Bits() == 0 || r.Contains(addr))
	})
}

// backends answers for each backend that may get the connection.
func (r resolver) backends(q Question, x *fsm.Service, c client, chosen []projections.ChosenBackend) (*Answer, error) {
	slices.SortStableFunc(chosen, func(a, b projections.ChosenBackend) int { return a.At.Compare(b.At) })
	chosen = slices.CompactFunc(chosen, func(a, b projections.ChosenBackend) bool { return a.At == b.At })
	about := &Service{Ref: x.Ref, Port: q.Port}
	var shown *Answer
	var judged projections.ChosenBackend
	var denied []netip.AddrPort
	for _, b := range chosen {
		one := q
		one.To, one.Port = r.backendParty(b.Backend, c), b.At.Port()
		a, err := r.policy(one)
		if errors.Is(err, ErrFamily) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := r.gapOfMasquerade(a, x, c); err != nil {
			return nil, err
		}
		about.Backends = append(about.Backends, a)
		if !a.Allowed() {
			denied = append(denied, b.At)
		}
		if shown == nil || isWorse(a, shown) {
			shown, judged = a, b
		}
	}
	if shown == nil {
		return nil, fmt.Errorf("%s to the backends of service %s: %w", q.From, x.Ref, ErrFamily)
	}
	a := *shown
	a.Service, about.Judged = about, judged.At
	a.cite(x.Revision, "service %s leads to its backends", x.Ref)
	a.checkTargetPort(x)
	a.cite(judged.Revision, "%s is a backend of service %s", judged.Addr, x.Ref)
	if n := len(denied); n > 0 && n < len(about.Backends) {
		f := finding.SomeBackends{Service: x.Ref.String(), Denied: finding.Strings(denied...)}
		f.Count, f.Total = uint64(n), uint64(len(about.Backends))
		a.narrow(ResultSomeBackends, f, shown)
	}
	return &a, nil
}

// checkTargetPort adds a caveat if the backends of an answer may not listen on the port that they get.
func (a *Answer) checkTargetPort(x *fsm.Service) {
	if x.Set.Headless { // the client chooses the port
		return
	}
	var backends []*fsm.Endpoint
	for _, b := range a.Service.Backends {
		backends = append(backends, b.To.Endpoint)
	}
	port := &eventpb.ServicePort{Protocol: uint32(a.Protocol), TargetPort: uint32(a.Port)}
	if warning := TargetPortWarning(x.Ref, port, backends); warning != "" {
		a.assume(finding.Undeclared{Service: x.Ref.String(), Server: a.To.String(), Detail: warning})
	}
}

// backendParty returns who has the address of a backend. Containers on several nodes may have the same private
// address; then the client gets the one on its own node.
func (r resolver) backendParty(b *fsm.Backend, c client) Party {
	if c.node != nil && len(b.AlsoOn) > 0 {
		for e := range r.view.EndpointsIn(b.List.Namespace) {
			if e.Node == c.node.Name && (e.IPv4 == b.Addr || e.IPv6 == b.Addr) {
				return Party{Endpoint: e, Addr: b.Addr}
			}
		}
	}
	if e, ok := r.view.Endpoint(fsm.EndpointRef{Namespace: b.List.Namespace, Name: b.Name}); ok && (e.IPv4 == b.Addr || e.IPv6 == b.Addr) {
		return Party{Endpoint: e, Addr: b.Addr}
	}
	return partyAt(r.view, b.Addr)
}

// noBackend answers for a service that has no backend for the client, and says what is wrong with those that it has.
func (r resolver) noBackend(q Question, x *fsm.Service) (*Answer, error) {
	a := r.unanswered(q, x.Ref)
	a.cite(x.Revision, "service %s leads to its backends", x.Ref)
	for l := range r.view.BackendListsOf(x.Ref) {
		a.cite(l.Revision, "the backends of service %s change", x.Ref)
	}
	var states, blocked []finding.Finding
	for l, b := range r.view.BackendsOf(x.Ref) {
		state := finding.Backend{Kind: finding.BackendUnfit, Service: x.Ref.String(), Address: b.Addr.String()}
		switch {
		case b.Dead:
			node := r.view.MachineOf(l, b)
			state.Kind, state.Node = finding.BackendDead, node
			a.cite(b.Revision, "the machine of node %s does not answer", node)
		case b.FailedBy != "":
			state.Kind = finding.BackendUnhealthy
			why, err := r.probe(a, Probe{x.Ref, b.Addr, b.FailedBy, b.Revision})
			if err != nil {
				return nil, err
			}
			if blocked == nil {
				blocked = why
			}
		case !b.Ready:
			state.Kind = finding.BackendNotReady
		}
		states = append(states, state)
	}
	f := finding.NoBackends{Kind: finding.NoBackend, Service: x.Ref.String()}
	switch {
	case len(states) > 0:
		f.Kind, f.Backends = finding.NoReadyBackend, states[:min(len(states), maxListed)]
		f.More = uint64(len(states) - len(f.Backends))
	case x.Set.SelectEndpoints && len(x.Set.Selector) > 0:
		f.Kind = finding.SelectsNothing
	}
	return a.conclude(ResultNoBackend, append(finding.Of(f), blocked...)...), nil
}

func stateOf(kind finding.Kind[finding.ServiceState], ref fsm.ServiceRef) finding.ServiceState {
	return finding.ServiceState{Kind: kind, Service: ref.String()}
}

func rangesOf(kind finding.Kind[finding.SourceRanges], x *fsm.Service) finding.SourceRanges {
	return finding.SourceRanges{Kind: kind, Service: x.Ref.String(), Ranges: finding.Strings(x.SourceRanges...)}
}

func noLocalBackend(x *fsm.Service, n *fsm.Node) finding.Finding {
	return finding.NoBackends{Kind: finding.NoLocalBackend, Service: x.Ref.String(), Node: n.Name}
}

// list joins the first few items, and counts the others.
func list[T any](items []T) string {
	var texts []string
	for _, item := range items[:min(len(items), maxListed)] {
		texts = append(texts, fmt.Sprint(item))
	}
	if more := len(items) - maxListed; more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(texts, ", ")
}

// isWorse reports whether the answer for one backend lets less pass than that for another.
func isWorse(a, than *Answer) bool {
	denied := than.Allowed() && !a.Allowed()
	notPlainlyAllowed := than.Result == ResultAllowed && a.Result != ResultAllowed
	deniesRequests := than.Result == ResultAudited && a.Result == ResultSomeRequests
	return denied || notPlainlyAllowed || deniesRequests
}
