package audit

import (
	"bytes"
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// filterFor returns the filter for a question in a span of revisions. For that it finds all that may be a party at
// some time in the span, in the order of [verdict.Reach]. view is the state at the beginning of the span.
func (a *Auditor) filterFor(ctx context.Context, q Query, view fsm.View, last log.Revision) (*recordFilter, error) {
	p := partyFinder{Auditor: a, recordFilter: newRecordFilter(nil), view: view, last: last}
	for _, n := range []peerref.Name{q.From, q.To} {
		if n.Kind == peerref.Pod {
			p.addEndpoint(n.Ref)
		}
		if err := p.findPods(ctx, n); err != nil {
			return nil, err
		}
	}
	p.credentials = q.Port.Protocol == policy.ProtoTCP && verdict.ClusterPortIs(view, q.Port.Number)
	to := q.To.Party // an endpoint or a node is the zero Party
	if to.Addr.IsValid() {
		p.addrs[to.Addr] = true
	}
	if to.Name != "" {
		p.names = append(p.names, to.Name)
	}
	if to.IsService() {
		p.addService(to.Service)
		p.names = append(p.names, verdict.NameOfService(to.Service))
	}
	if err := p.findNamed(ctx, to); err != nil {
		return nil, err
	}
	if err := p.findLearned(ctx); err != nil {
		return nil, err
	}
	if err := p.findServices(ctx, q); err != nil {
		return nil, err
	}
	if err := p.findHostPorts(ctx, q); err != nil {
		return nil, err
	}
	if err := p.findBackends(ctx); err != nil {
		return nil, err
	}
	if err := p.findRedirects(ctx); err != nil {
		return nil, err
	}
	if len(p.addrs) <= maxSearched {
		p.dnsTerms = append(p.namesAsBytes(), p.addrsAsBytes()...)
	}
	if q.From.Kind == peerref.Address {
		p.addrs[q.From.Addr] = true
	}
	return p.recordFilter, p.findEndpoints(ctx)
}

// partyFinder fills a filter.
type partyFinder struct {
	*Auditor
	*recordFilter
	view fsm.View
	last log.Revision
}

// each decodes the applied records of the span that are in a kind of streams, and that contain one of some texts. If
// texts is nil, any record does.
func (p partyFinder) each(ctx context.Context, streams string, texts [][]byte, fn func(*eventpb.Event)) error {
	if p.view.Revision() >= p.last {
		return nil
	}
	prefix := []byte(streams)
	return p.Past.Read(ctx, p.view.Revision()+1, p.last, func(r log.Record) error {
		if r.Outcome != log.OutcomeApplied || !bytes.HasPrefix(log.PeekStream(r.Event), prefix) {
			return nil
		}
		if texts != nil && !slices.ContainsFunc(texts, func(b []byte) bool { return bytes.Contains(r.Event, b) }) {
			return nil
		}
		e, err := log.Unmarshal(r.Event)
		if err == nil {
			fn(e)
		}
		return err
	})
}

func (p partyFinder) namesAsBytes() [][]byte {
	out := [][]byte{}
	for _, name := range p.names {
		out = append(out, []byte(name))
	}
	return out
}

func (p partyFinder) addrsAsBytes() (out [][]byte) {
	for a := range p.addrs {
		out = append(out, a.AsSlice())
	}
	return out
}

// findNamed adds what the cluster's DNS may answer for a name or an alias, and that server itself.
func (p partyFinder) findNamed(ctx context.Context, to verdict.Party) error {
	// Without a span, the View shows whether a service is an alias.
	x, ok := p.view.Service(to.Service)
	mayBeAlias := p.view.Revision() < p.last || (ok && x.Set.ExternalName != "")
	if to.Name == "" && (!to.IsService() || !mayBeAlias) {
		return nil
	}
	return p.withFrontends(ctx, p.last, func(x *frontendIndex) {
		services := slices.AppendSeq(slices.Collect(maps.Keys(x.held)), maps.Keys(x.deleted))
		names := []string{to.Name}
		if to.Name == "" && x.aliases[to.Service] != nil {
			names[0] = verdict.NameOfService(to.Service)
		}
		for i := 0; i < len(names); i++ {
			name, _ := verdict.ParseParty(fsm.View{}, names[i]) // the zero Party needs nothing
			if addr := name.AddrInName(); addr.IsValid() {
				p.addrs[addr] = true
			}
			for _, ref := range services {
				if !name.MayNeed(ref) {
					continue
				}
				p.addService(ref)
				p.names = appendOnce(p.names, verdict.NameOfService(ref))
				for _, target := range x.aliases[ref] {
					names = appendOnce(names, target)
				}
			}
		}
	})
}

// findLearned adds the addresses that anyone has learned for the names.
func (p partyFinder) findLearned(ctx context.Context) error {
	if len(p.names) == 0 {
		return nil
	}
	for n := range p.view.Names() {
		if slices.Contains(p.names, n.Name) {
			for _, x := range n.Addresses {
				p.addrs[x.Addr] = true
			}
		}
	}
	return p.each(ctx, dnsStreams, p.namesAsBytes(), func(e *eventpb.Event) {
		for _, o := range flows.Openings(e, 0) {
			if slices.Contains(p.names, o.Learned.Name) {
				p.addrs[o.Learned.Addr] = true
			}
		}
	})
}

// findServices adds the services that ever had one of the addresses, or the port as a node port.
func (p partyFinder) findServices(ctx context.Context, q Query) error {
	toNode, err := p.mayBeNode(ctx, q.To)
	p.toNode = toNode
	if err != nil || (!toNode && len(p.addrs) == 0) {
		return err
	}
	return p.withFrontends(ctx, p.last, func(x *frontendIndex) {
		for addr, tenures := range x.byAddr {
			for _, t := range tenures {
				asNodePort := (toNode || addr.IsUnspecified()) && t.Port == q.Port.Number
				if p.addrs[addr] || asNodePort {
					p.addService(t.Service)
				}
			}
		}
	})
}

// mayBeNode reports whether a party may be a node that is given by its name.
func (p partyFinder) mayBeNode(ctx context.Context, n peerref.Name) (bool, error) {
	if n.Kind == peerref.Node || n.Identity == abi.IdentityHost || n.Identity == abi.IdentityRemoteNode {
		return true, nil
	}
	if n.Kind != peerref.Pod || n.Ref.Name != n.Node {
		return false, nil
	}
	view, err := p.Past.View(ctx, p.last) // the row of a node stays when it leaves
	_, ok := view.Node(n.Node)
	return ok, err
}

// findBackends adds the addresses that lists give to the services. Selected backends need no search, because they are
// in the namespace of their service.
func (p partyFinder) findBackends(ctx context.Context) error {
	if len(p.services) == 0 {
		return nil
	}
	var names [][]byte
	for ref := range p.services {
		names = append(names, []byte(ref.Name))
	}
	for l := range p.view.BackendLists() { // also those that their service does not use yet
		if p.services[l.ServiceRef()] && !l.Ref.Selected() {
			for b := range p.view.BackendsIn(l.Ref) {
				p.addrs[b.Addr] = true
			}
		}
	}
	return p.each(ctx, "backends/", names, func(e *eventpb.Event) {
		if c := e.GetBackendsChanged(); p.services[fsm.ServiceRef{Namespace: c.GetRef().GetNamespace(), Name: c.GetService()}] {
			for _, b := range c.Changed {
				if addr, ok := netip.AddrFromSlice(b.Address); ok {
					p.addrs[addr.Unmap()] = true
				}
			}
		}
	})
}

// findEndpoints adds the endpoints that have one of the addresses at some time.
func (p partyFinder) findEndpoints(ctx context.Context) error {
	if len(p.addrs) == 0 {
		return nil
	}
	for e := range p.view.AllEndpoints() {
		if p.addrs[e.IPv4] || p.addrs[e.IPv6] {
			p.addEndpoint(e.Ref)
		}
	}
	var texts [][]byte
	if len(p.addrs) <= maxSearched {
		texts = p.addrsAsBytes()
	}
	return p.each(ctx, endpointStreams, texts, func(e *eventpb.Event) {
		created := e.GetEndpointCreated()
		for _, b := range created.GetAddresses() {
			if addr, _ := netip.AddrFromSlice(b); p.addrs[addr.Unmap()] {
				p.addEndpoint(fsm.EndpointRef{Namespace: created.Ref.GetNamespace(), Name: created.Ref.GetName()})
			}
		}
	})
}
