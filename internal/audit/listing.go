package audit

import (
	"context"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// A listing of a cluster's objects is a state. The order of its events is no history, so none is a cause (ADR 149).

// beforeListing returns a revision up to a given one after which no listing goes on.
func (a *Auditor) beforeListing(ctx context.Context, at log.Revision) (log.Revision, error) {
	for at > a.Past.Oldest() && at < a.Past.Newest() {
		var listing recorded.Listing
		err := a.Past.Read(ctx, at, at, func(r log.Record) error { listing = recorded.ListingOf(r.Event); return nil })
		if err != nil || listing == recorded.NotListed {
			return at, err
		}
		at = max(a.Past.Oldest(), at-min(at, a.firstSpan()))
	}
	return at, nil
}

// ContinuesListing reports whether a record may stand between the events of a listing.
func ContinuesListing(r *log.Record, listing recorded.Listing) bool {
	if stream := string(log.PeekStream(r.Event)); log.PeekKind(r.Event) == log.KindNote && !recorded.IsRedirectStream(stream) {
		return stream != "note/"+recorded.NoteResumed
	}
	return recorded.ListingOf(r.Event) == listing
}

// addListings says what is known about a denial that a listing has brought. The answer must have its events.
func (a *Auditor) addListings(ctx context.Context, w *Why) error {
	afterGap := w.FlipEvent != nil && w.FlipEvent.listing == recorded.LaterListing
	if afterGap {
		w.Findings = append(w.Findings, finding.Late{Kind: finding.AfterGap, TimeNS: w.FlipEvent.EarliestNS})
	}
	hasChanged := w.Flip != nil && w.Flip.Before != Absent && !afterGap
	if w.Outcome != Denied || hasChanged || len(w.Diagnosis.Causes) > 0 {
		return nil
	}
	const named = 2
	policies := w.denyingPolicies()
	var found []finding.Finding
	for _, revision := range policies[:min(len(policies), named)] {
		e, err := a.event(ctx, revision)
		if err != nil {
			return err
		}
		kinds := map[recorded.Listing]finding.Kind[finding.Listed]{
			recorded.FirstListing: finding.AlreadySo,
			recorded.LaterListing: finding.ListedLater,
		}
		kind := kinds[e.listing]
		if kind == "" {
			continue
		}
		written := finding.Written{Author: e.listed.GetManager(), TimeNS: e.listed.GetWrittenUnixNs()}
		name := strings.TrimPrefix(e.Stream, "policy/")
		found = append(found, finding.Listed{Kind: kind, Policy: name, Because: finding.Of(written)})
	}
	isFirst := func(e Event) bool { return e.listing == recorded.FirstListing }
	if len(found) == 0 && w.Flip == nil && slices.ContainsFunc(w.Events, isFirst) {
		found = finding.Of(finding.FoundFirst)
	}
	w.Findings = append(w.Findings, found...)
	return nil
}

// denyingPolicies returns the revisions of the policies that deny an answer, or one of its backends. The newest is first.
func (w *Why) denyingPolicies() (all []log.Revision) {
	for _, a := range verdict.Backends(w.Answer) {
		for _, side := range []*verdict.Side{&a.Egress, &a.Ingress} {
			if side.Allowed {
				continue
			}
			for _, i := range side.Isolated {
				all = append(all, i.Revision)
			}
			for _, rule := range side.Rules {
				all = append(all, rule.Revision)
			}
		}
	}
	slices.Sort(all)
	slices.Reverse(all)
	return slices.Compact(all)
}
