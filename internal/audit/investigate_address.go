package audit

import (
	"bytes"
	"context"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict/finding"
)

// blameOldAddress finds out whether the client still dials an address that the service, or a pod of the server, has lost.
func (in *inquiry) blameOldAddress(ctx context.Context, out *Investigation) error {
	a := out.Answer
	if a.Service != nil {
		for _, g := range in.seen.FailingElsewhere(a.Service.Port) {
			if done, err := in.blameOldFrontend(ctx, out, g); done || err != nil {
				return ignoreDamage(ctx, err)
			}
		}
	}
	attempts := in.seen.FailingElsewhere(a.Port)
	if len(attempts) == 0 || a.To.Endpoint == nil {
		return nil
	}
	lost, err := in.Whole.lostAddresses(ctx, a.To.Endpoint.Ref, a.Revision)
	if err != nil {
		return ignoreDamage(ctx, err)
	}
	for _, g := range attempts {
		old, wasServer := lost[g.Server.Addr()]
		if !wasServer || max(g.Refused.Revision, g.Unanswered.Revision, g.Dropped.Revision) < old.revision {
			continue
		}
		// The client may mean the pod that has the address now.
		isBackend := len(in.question.View.ServicesAt(g.Server.Addr(), g.Server.Port(), g.Protocol)) > 0
		worksSince := g.Answered.Count > 0 || in.report.Worked.Revision >= old.revision
		if g.Pod != "" && (isBackend || worksSince) {
			continue
		}
		e, err := in.Whole.event(ctx, old.revision)
		out.Evidence.Fail(OldAddress, max(g.FailingSinceNS, e.TimeNS), oldAddress(old.pod.String(), g))
		out.Changes = []Event{e}
		return err
	}
	return nil
}

func oldAddress(owner string, g *EvidenceGroup) finding.Finding {
	failures := max(g.Refused.Count+g.Unanswered.Count, g.Dropped.Count)
	return finding.OldAddress{Subject: owner, Address: g.Server.Addr().String(), Failures: failures}
}

// blameOldFrontend reports whether a group's address was the service's.
func (in *inquiry) blameOldFrontend(ctx context.Context, out *Investigation, g *EvidenceGroup) (bool, error) {
	service := out.Answer.Service
	if g.Pod != "" {
		return false, nil
	}
	released, err := in.Whole.Lookups(ctx).Released(in.question.View, g.Server.Addr())
	if err != nil || len(released) == 0 || released[0].Service != service.Ref {
		return false, err
	}
	old, err := in.ask(ctx, out.client(), peerref.OfAddress(g.Server.Addr()), Port{Protocol: out.Answer.Protocol, Number: service.Port})
	if old != nil && old.Answer.Refused() {
		out.adopt(old, OldAddress, oldAddress(peerref.OfService(service.Ref).String(), g))
	}
	return true, err
}

// lostAddress says which pod has had an address, and which revision has ended that.
type lostAddress struct {
	pod      fsm.EndpointRef
	revision log.Revision
}

// lostAddresses returns the addresses that the pods of a pod's workload have lost not long before a revision.
func (a *Auditor) lostAddresses(ctx context.Context, pod fsm.EndpointRef, at log.Revision) (map[netip.Addr]lostAddress, error) {
	after := max(a.Past.Oldest(), a.Past.Near(at-min(at, a.firstSpan()*spanGrowth)))
	view, err := a.Past.View(ctx, after)
	if err != nil || after >= at {
		return nil, err
	}
	wanted := workload.NameOf(pod.String())
	held := map[fsm.EndpointRef][]netip.Addr{}
	for e := range view.EndpointsIn(pod.Namespace) {
		held[e.Ref] = []netip.Addr{e.IPv4, e.IPv6}
	}
	lost := map[netip.Addr]lostAddress{}
	err = a.Past.Read(ctx, after+1, at, func(r log.Record) error {
		kind := log.PeekKind(r.Event)
		name, isEndpoint := bytes.CutPrefix(log.PeekStream(r.Event), []byte(endpointStreams))
		replaces := kind == log.KindEndpointCreated || kind == log.KindEndpointDeleted
		changesHolder := isEndpoint && replaces && r.Outcome == log.OutcomeApplied
		if !changesHolder || workload.NameOf(string(name)) != wanted {
			return nil
		}
		e, err := log.Unmarshal(r.Event)
		ref := fsm.ParseEndpointRef(string(name))
		for _, addr := range slices.DeleteFunc(held[ref], func(addr netip.Addr) bool { return !addr.IsValid() }) {
			lost[addr] = lostAddress{pod: ref, revision: r.Revision}
		}
		held[ref] = nil
		for _, b := range e.GetEndpointCreated().GetAddresses() {
			addr, _ := netip.AddrFromSlice(b)
			held[ref] = append(held[ref], addr.Unmap())
			delete(lost, addr.Unmap())
		}
		return err
	})
	return lost, err
}
