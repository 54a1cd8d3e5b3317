package reach

import (
	"cmp"
	"context"
	"maps"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/witnesses"
	"github.com/varve-net/varve/log/witness"
)

// document returns what an auditor needs beside the rows. events must have read the causes of the rows.
func (s *Service) document(ctx context.Context, q query, found facts, events *eventReader, heads []string) (*varvev1.ReachDocument, error) {
	results := slices.DeleteFunc(found.assertions, func(r *assertion.Result) bool { return !concerns(r, found.scope) })
	if err := checkAnswer(results, nil); err != nil {
		return nil, err
	}
	for _, revision := range found.policyChanges {
		events.event(revision)
	}
	assertions, _, err := s.describeAssertions(ctx, q.period, results, events) // the rows have given the same gaps
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	chain, err := s.States.Past.ChainAt(ctx, q.last)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	out := &varvev1.ReachDocument{Cluster: s.States.Log.View().Cluster(), Chain: chain[:], Assertions: assertions}
	for _, revision := range slices.Sorted(maps.Keys(events.known)) {
		out.Changes = append(out.Changes, events.known[revision])
	}
	out.Head, err = s.signedHead(ctx, q.period, heads)
	return out, err
}

// scopeOf returns the workloads of the ends that a query names.
func scopeOf(q query, r timeline.Result) (all []string) {
	if q.From.Kind != timeline.Anybody {
		all = append(all, r.Clients...)
	}
	if q.To.Kind != timeline.Anybody {
		all = append(all, r.Servers...)
	}
	if all == nil { // such as all that could connect to a DNS name
		return slices.Concat(r.Clients, r.Servers)
	}
	return all
}

// concerns reports whether an assertion is about one of some workloads. One that was not checked may be meant for any
// workload of its namespace.
func concerns(r *assertion.Result, workloads []string) bool {
	return slices.ContainsFunc(workloads, func(name string) bool {
		mayMeanIt := len(r.Unchecked) > 0 && fsm.ParseEndpointRef(name).Namespace == r.Ref.Namespace
		isViolator := func(v assertion.Violation) bool { return v.From.Name == name }
		return mayMeanIt || slices.Contains(r.Workloads, name) || slices.ContainsFunc(r.Violations, isViolator)
	})
}

// signedHead returns the oldest of some heads that covers a period, or without any a new one. It returns nil if there is none.
func (s *Service) signedHead(ctx context.Context, p period, lines []string) (*varvev1.SignedHead, error) {
	heads, err := s.headsOf(ctx, p, lines)
	heads = slices.DeleteFunc(heads, func(h *witness.Head) bool { return h.Revision < p.last || h.Revision > s.States.Past.Newest() })
	if err != nil || len(heads) == 0 {
		return nil, err
	}
	h := slices.MinFunc(heads, func(a, b *witness.Head) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.SignedNS, b.SignedNS))
	})
	now := s.States.Log.View()
	if err := s.States.Past.CheckChain(ctx, now, h.Revision, h.Chain, h.SignedNS); err != nil {
		return nil, apierr.FailedPrecondition("the signed head of node %s does not confirm this log: %v; see `varve log verify`", h.Node, err)
	}
	if !witnesses.IsKeyKnown(now, h) {
		return nil, apierr.FailedPrecondition("the log lacks the key %s of the head of revision %d; give another head", h.KeyID(), h.Revision)
	}
	return convert.Head(h), nil
}

func (s *Service) headsOf(ctx context.Context, p period, lines []string) (all []*witness.Head, _ error) {
	for i, line := range lines {
		h, err := witness.Parse(line)
		if err != nil {
			return nil, apierr.Invalid("witnesses[%d]: %v", i, err)
		}
		all = append(all, h)
	}
	if all != nil || s.Signer == nil {
		return all, nil
	}
	chain, err := s.States.Past.ChainAt(ctx, p.last)
	if err != nil {
		return nil, apierr.FromPast(ctx, err)
	}
	h := witness.Head{Cluster: s.States.Log.View().Cluster(), Revision: p.last, Chain: chain}
	h.SetState(nil) // it says nothing about the state
	signed, err := s.Signer.Sign(h)
	return []*witness.Head{signed}, err
}
