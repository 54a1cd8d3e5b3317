// Package doubt says where the log of a cluster with Kubernetes lacks an object, and where a recorder cannot know what the
// cluster's CNI does with a connection (ADR 137).
package doubt

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/evidence"
	"github.com/varve-net/varve/internal/model/finding"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// About returns why an answer from a recorder's log is undecided, or nil.
func About(ctx context.Context, p *past.Past, a *verdict.Answer, askedNS int64) *finding.Finding {
	view, err := p.View(ctx, a.Revision)
	if err != nil {
		return &finding.Finding{Kind: finding.UnknownKinds, Detail: err.Error()}
	}
	why := cmp.Or(Missed(ctx, p, a.Revision, askedNS), Touching(ctx, p, view, a))
	for _, b := range append([]*verdict.Answer{a}, evidence.Backends(a)...) {
		why = cmp.Or(why, byDesign(view, b))
	}
	fromOutside := a.From.Endpoint == nil && a.From.Node == nil
	if a.Service != nil && fromOutside && isNetworkPolicy(&a.Ingress) {
		why = cmp.Or(why, &finding.Finding{Kind: finding.DifferInSNAT})
	}
	return why
}

// lookAhead is how many later records may lie before the first change that was found late.
const lookAhead = 64

// Missed returns a finding if a change that was found after a revision may have happened before a time; else nil.
func Missed(ctx context.Context, p *past.Past, at log.Revision, askedNS int64) (why *finding.Finding) {
	last := min(at+lookAhead, p.Newest())
	if at >= last {
		return nil
	}
	_ = p.Log.Read(ctx, at+1, last, func(r log.Record) error { // the question itself reports damage
		e, err := log.Unmarshal(r.Event)
		switch earliest := e.GetEarliestUnixNs(); {
		case why != nil || earliest == 0 || earliest >= askedNS:
		case earliest == recorded.BeforeTheLog:
			why = &finding.Finding{Kind: finding.NotListed}
		default:
			why = &finding.Finding{Kind: finding.MissedChanges, Revisions: []uint64{uint64(r.Revision)}}
			why.Because = finding.Of(moment(earliest), moment(r.TimeNS))
		}
		return err
	})
	return why
}

func moment(ns int64) *finding.Finding { return &finding.Finding{Kind: finding.At, TimeUnixNs: ns} }

// unjudged returns the content of the note [recorded.NoteUnjudged] that holds in a View; nil if none does.
func unjudged(ctx context.Context, p *past.Past, view fsm.View) (byKey map[string]string) {
	if !recorded.HasUnjudged(view) {
		return nil
	}
	lost := map[string]string{"": "an object whose note the log has deleted"}
	r, err := p.Record(ctx, view.StreamRevision("note/"+recorded.NoteUnjudged))
	if err != nil {
		return lost
	}
	e, err := log.Unmarshal(r.Event)
	if err != nil || json.Unmarshal([]byte(e.GetNote().GetJson()), &byKey) != nil {
		return lost
	}
	return byKey
}

// Touching returns a finding if an object that varve does not serve may change an answer; else nil.
func Touching(ctx context.Context, p *past.Past, view fsm.View, a *verdict.Answer) *finding.Finding {
	objects := unjudged(ctx, p, view)
	if objects == nil {
		return nil
	}
	ends := []recorded.End{endOf(a.From), endOf(a.To)}
	if a.Service != nil {
		ends = append(ends, recorded.End{Service: a.Service.Ref})
	}
	for _, b := range evidence.Backends(a) {
		ends = append(ends, endOf(b.To))
	}
	for _, end := range ends {
		if found := recorded.Touching(view, objects, end); found != "" {
			return &finding.Finding{Kind: finding.Unjudged, Detail: found}
		}
	}
	return nil
}

func endOf(p verdict.Party) recorded.End {
	end := recorded.End{Addr: p.Addr, Service: p.Service}
	if p.Endpoint != nil {
		end.Pod = p.Endpoint.Ref
	}
	if p.Node != nil {
		end.Node = p.Node.Name
	}
	return end
}

// Lacking returns a finding if the log lacks a pod or a Service of one of some names, because varve does not serve it; else nil.
func Lacking(ctx context.Context, p *past.Past, view fsm.View, names ...fsm.EndpointRef) *finding.Finding {
	objects := unjudged(ctx, p, view)
	for _, ref := range names {
		if found := cmp.Or(objects[recorded.PodKey(ref)], objects[recorded.ServiceKey(fsm.ServiceRef(ref))]); found != "" {
			return &finding.Finding{Kind: finding.Unjudged, Detail: found}
		}
	}
	return nil
}

// Near returns a finding for each object that varve does not serve, and that may matter to the policies of the namespaces
// which a function accepts. A pod, a node or a Service may be a peer of any. Found has the object's namespace, or "".
func Near(ctx context.Context, p *past.Past, view fsm.View, matters func(namespace string) bool) (all []*finding.Finding) {
	objects := unjudged(ctx, p, view)
	for _, key := range slices.Sorted(maps.Keys(objects)) {
		namespace := key
		if strings.Contains(key, "/") {
			namespace = ""
		}
		if matters(namespace) {
			all = append(all, &finding.Finding{Kind: finding.Unjudged, Detail: objects[key], Found: []string{namespace}})
		}
	}
	return all
}

// byDesign returns a finding if a NetworkPolicy leaves the verdict to the CNI, or only the CNI knows the DNS responses.
func byDesign(view fsm.View, a *verdict.Answer) *finding.Finding {
	if a.Egress.ByName && !a.Egress.Allowed {
		return &finding.Finding{Kind: finding.UnseenDNS}
	}
	hasPorts := slices.Contains([]uint8{policy.ProtoTCP, policy.ProtoUDP, policy.ProtoSCTP}, a.Protocol)
	peers := [...]verdict.Party{policy.Egress: a.To, policy.Ingress: a.From}
	for d, side := range [...]*verdict.Side{policy.Egress: &a.Egress, policy.Ingress: &a.Ingress} {
		if side.Allowed || !isNetworkPolicy(side) {
			continue
		}
		if !hasPorts {
			return &finding.Finding{Kind: finding.DifferInProtocols}
		}
		for _, isolation := range side.Isolated {
			p, ok := view.Policy(isolation.Policy)
			if ok && p.Policy.Ref.Kind == policy.KindNetworkPolicy &&
				hasBlockFor(p.Policy, policy.Direction(d), insideAddresses(view, peers[d]), a) {
				return &finding.Finding{Kind: finding.DifferInBlocks, Denying: finding.Strings(isolation.Policy), Subject: peers[d].String()}
			}
		}
	}
	return nil
}

// isNetworkPolicy reports whether a NetworkPolicy has decided a side.
func isNetworkPolicy(s *verdict.Side) bool {
	return slices.ContainsFunc(s.Isolated, func(i verdict.Isolation) bool { return i.Policy.Kind == policy.KindNetworkPolicy }) ||
		slices.ContainsFunc(s.Rules, func(r verdict.Rule) bool { return r.Revision != 0 && r.Policy.Kind == policy.KindNetworkPolicy })
}

// insideAddresses returns the addresses of a pod or a node; nil for a party outside the cluster.
func insideAddresses(view fsm.View, p verdict.Party) []netip.Addr {
	switch {
	case p.Endpoint != nil:
		return []netip.Addr{p.Endpoint.IPv4, p.Endpoint.IPv6}
	case p.Node != nil:
		return p.Node.Addresses
	}
	for n := range view.Nodes() {
		if !n.Left && slices.Contains(n.Addresses, p.Addr) {
			return []netip.Addr{p.Addr}
		}
	}
	return nil
}

// hasBlockFor reports whether a rule for the port of an answer has an ipBlock with one of some addresses.
func hasBlockFor(p *policy.Policy, d policy.Direction, addrs []netip.Addr, a *verdict.Answer) bool {
	hasPort := func(port policy.Port) bool {
		inRange := port.First <= a.Port && a.Port <= port.Last
		return port.Protocol == a.Protocol && (port.Name != "" || inRange)
	}
	hasAddress := func(peer policy.Peer) bool {
		return slices.ContainsFunc(addrs, func(addr netip.Addr) bool {
			return peer.CIDR.Contains(addr) && !slices.ContainsFunc(peer.Except, func(except netip.Prefix) bool { return except.Contains(addr) })
		})
	}
	return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool {
		return slices.ContainsFunc(s.Rules, func(r policy.Rule) bool {
			if r.Section.Direction() != d {
				return false
			}
			return (r.AllPorts || slices.ContainsFunc(r.Ports, hasPort)) && slices.ContainsFunc(r.Peers, hasAddress)
		})
	})
}
