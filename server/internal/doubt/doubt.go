// Package doubt says where a recorder cannot know what the cluster's CNI does with a connection (ADR 137).
package doubt

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/evidence"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/past"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// Caveat belongs to each answer of a recorder.
const Caveat = "A recorder says what the policies mean, not what the cluster's CNI did."

// About returns why an answer from a recorder's log is undecided, or "".
func About(ctx context.Context, p *past.Past, a *verdict.Answer, askedNS int64) string {
	view, err := p.View(ctx, a.Revision)
	if err != nil {
		return fmt.Sprintf("It is not known whether other kinds of policies apply: %v.", err)
	}
	why := Missed(ctx, p, a.Revision, askedNS)
	unjudged := Unjudged(ctx, p, view)
	for _, b := range append([]*verdict.Answer{a}, evidence.Backends(a)...) {
		why = cmp.Or(why, mayApply(unjudged, b), byDesign(view, b))
	}
	if a.Service != nil && a.From.Endpoint == nil && a.From.Node == nil && isNetworkPolicy(&a.Ingress) {
		why = cmp.Or(why, "CNIs differ here: a client outside the cluster may reach the backend with the address of a node.")
	}
	return why
}

// lookAhead is how many later records may lie before the first change that was found late.
const lookAhead = 64

// Missed returns a sentence if a change that was found after a revision may have happened before a time; else "".
func Missed(ctx context.Context, p *past.Past, at log.Revision, askedNS int64) (why string) {
	last := min(at+lookAhead, p.Newest())
	if at >= last {
		return ""
	}
	_ = p.Log.Read(ctx, at+1, last, func(r log.Record) error { // the question itself reports damage
		e, err := log.Unmarshal(r.Event)
		switch earliest := e.GetEarliestUnixNs(); {
		case why != "" || earliest == 0 || earliest >= askedNS:
		case earliest == recorded.BeforeTheLog:
			why = "The recorder did not have the whole cluster yet."
		default:
			why = fmt.Sprintf("The recorder may have missed changes between %s and %s; see revision %d.", stamp(earliest), stamp(r.TimeNS), r.Revision)
		}
		return err
	})
	return why
}

func stamp(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }

// Unjudged returns the content of the note [recorded.NoteUnjudged] that holds in a View; nil if none does.
func Unjudged(ctx context.Context, p *past.Past, view fsm.View) (byNamespace map[string]string) {
	if !recorded.HasUnjudged(view) {
		return nil
	}
	lost := map[string]string{"": "a policy whose note the log has deleted"}
	r, err := p.Record(ctx, view.StreamRevision("note/"+recorded.NoteUnjudged))
	if err != nil {
		return lost
	}
	e, err := log.Unmarshal(r.Event)
	if err != nil || json.Unmarshal([]byte(e.GetNote().GetJson()), &byNamespace) != nil {
		return lost
	}
	return byNamespace
}

func mayApply(unjudged map[string]string, a *verdict.Answer) string {
	found := unjudged[""]
	for _, e := range []*fsm.Endpoint{a.From.Endpoint, a.To.Endpoint} {
		if e != nil {
			found = cmp.Or(unjudged[e.Ref.Namespace], found)
		}
	}
	if found == "" {
		return ""
	}
	return fmt.Sprintf("varve cannot judge %s, which may apply.", found)
}

// byDesign returns a sentence if a NetworkPolicy leaves the verdict to the CNI, or only the CNI knows the DNS responses.
func byDesign(view fsm.View, a *verdict.Answer) string {
	if a.Egress.ByName && !a.Egress.Allowed {
		return "A DNS response may have opened the address. The recorder sees only those that Hubble reports."
	}
	hasPorts := slices.Contains([]uint8{policy.ProtoTCP, policy.ProtoUDP, policy.ProtoSCTP}, a.Protocol)
	peers := [...]verdict.Party{policy.Egress: a.To, policy.Ingress: a.From}
	for d, side := range [...]*verdict.Side{policy.Egress: &a.Egress, policy.Ingress: &a.Ingress} {
		if side.Allowed || !isNetworkPolicy(side) {
			continue
		}
		if !hasPorts {
			return "CNIs differ here: a NetworkPolicy says nothing about other protocols than TCP, UDP and SCTP."
		}
		for _, isolation := range side.Isolated {
			p, ok := view.Policy(isolation.Policy)
			if ok && p.Policy.Ref.Kind == policy.KindNetworkPolicy && hasBlockFor(p.Policy, policy.Direction(d), insideAddresses(view, peers[d]), a) {
				return fmt.Sprintf("CNIs differ here: an ipBlock of %s has the address of %s. With varve and Cilium, an ipBlock selects no pods and no nodes.", isolation.Policy, peers[d])
			}
		}
	}
	return ""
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
		return port.Protocol == a.Protocol && (port.Name != "" || port.First <= a.Port && a.Port <= port.Last)
	}
	hasAddress := func(peer policy.Peer) bool {
		return slices.ContainsFunc(addrs, func(addr netip.Addr) bool {
			return peer.CIDR.Contains(addr) && !slices.ContainsFunc(peer.Except, func(except netip.Prefix) bool { return except.Contains(addr) })
		})
	}
	return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool {
		return slices.ContainsFunc(s.Rules, func(r policy.Rule) bool {
			return r.Section.Direction() == d && (r.AllPorts || slices.ContainsFunc(r.Ports, hasPort)) && slices.ContainsFunc(r.Peers, hasAddress)
		})
	})
}
