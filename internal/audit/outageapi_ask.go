package audit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// explain asks whether the failures of a run go on, and else what was behind them. It returns nil if there is no reason to fail.
func (x *examiner) explain(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun) (*broken, error) {
	if !x.mayBeOutage(l, r) {
		return nil, nil
	}
	if r.LastUnixNs < x.fromNS { // it counts only if it has lasted into the period
		b, err := x.ask(ctx, l, r, x.fromNS)
		if b == nil || b.kind() == "address" { // a client that has stopped to dial an old address has caught up
			return nil, err
		}
	}
	if r == l.Runs[len(l.Runs)-1] {
		b, err := x.ask(ctx, l, r, x.untilNS)
		if err != nil {
			return nil, err
		}
		if b.isDelayed() {
			if mended, err := x.beforeDelay(ctx, l, r); mended != nil || err != nil {
				return mended, err
			}
		}
		if isLookup(l) && b != nil && b.cause == nil {
			if mended, err := x.beforeRepair(ctx, l, r); mended != nil || err != nil {
				return mended, err
			}
		}
		// A port that never worked may have been that of a service until a repair.
		if b != nil && (b.workedBefore(l, l.Runs[0]) || b.why.Revision == r.Revision) {
			b.Open = true
			return b, nil
		}
	}
	if r.Silent && r.RecoveredUnixNs == 0 { // nothing shows that the client still needed it
		return nil, nil
	}
	return x.explainEnded(ctx, l, r)
}

// explainEnded asks about the last failure of a run that is over.
func (x *examiner) explainEnded(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun) (*broken, error) {
	if isLookup(l) {
		if mended, err := x.beforeRepair(ctx, l, r); mended != nil || err != nil {
			return mended, err
		}
	}
	if mended, err := x.beforeDelay(ctx, l, r); mended != nil || err != nil {
		return mended, err
	}
	if !r.ByLog && !r.Silent && waitsLong(r) {
		b, err := x.ask(ctx, l, r, r.RecoveredUnixNs-clockSlack)
		if err != nil {
			return nil, err
		}
		if b != nil && !isDenied(b.why) {
			b.UntilUnixNs, b.untilMended = r.RecoveredUnixNs, true
			return b, nil
		}
	}
	atNS := r.LastUnixNs
	if r.ByLog { // the log may have had the repair a moment before the last drop
		atNS = max(r.FromUnixNs, r.LastUnixNs-outageClockSlack)
	} else if r.Dropped > 0 { // a connection whose second SYN has passed counts as answered at the time of its first one
		atNS = max(r.FromUnixNs, r.LastUnixNs-shortPause)
	}
	b, err := x.ask(ctx, l, r, atNS)
	lacksCause := err == nil && (b == nil || b.cause == nil)
	if lacksCause && r.ByLog && atNS > r.FromUnixNs {
		if mended, err := x.beforeRepair(ctx, l, r); mended != nil || err != nil {
			return mended, err
		}
	}
	if b == nil {
		return nil, err
	}
	b.UntilUnixNs, err = x.endOf(ctx, b, r)
	return b, err
}

// beforeRepair returns the link of a run whose cause was undone shortly before its last failure, or nil. A DNS server keeps a
// negative response for some time.
func (x *examiner) beforeRepair(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun) (*broken, error) {
	return x.deniedAt(ctx, l, r, max(r.FromUnixNs, r.LastUnixNs-negativeTTL))
}

// beforeDelay returns the link of a run whose last drop another CNI has made while it had not followed a repair yet, or nil.
// All its drops may come after the repair, since the CNI has followed the cause late too.
func (x *examiner) beforeDelay(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun) (*broken, error) {
	if !r.ByLog || !recorded.Log(x.States.Log.View()) {
		return nil, nil
	}
	req, err := x.question(ctx, l, r, r.LastUnixNs)
	if req == nil {
		return nil, err
	}
	then, err := x.WhyByLog(ctx, req, r.LastUnixNs)
	if err != nil || isDenied(then) {
		return nil, ignoreAbsent(err)
	}
	repair := then.Flip
	if repair.GetBefore() != Denied.String() || r.LastUnixNs > repair.TimeUnixNs+cniDelay {
		return nil, nil
	}
	return x.deniedAt(ctx, l, r, repair.TimeUnixNs-1)
}

// deniedAt returns the link of an ended run if a known cause denied it at a time, or nil.
func (x *examiner) deniedAt(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun, atNS int64) (*broken, error) {
	b, err := x.ask(ctx, l, r, atNS)
	if b == nil || b.cause == nil || !isDenied(b.why) {
		return nil, err
	}
	b.UntilUnixNs, err = x.endOf(ctx, b, r)
	return b, err
}

// endOf returns when the cause of a link's failures was undone, or else when a connection worked again. Without either, the
// client or the server is gone, and it is the time of the last failure.
func (x *examiner) endOf(ctx context.Context, b *broken, r *varvev1.FailureRun) (ns int64, err error) {
	if isDenied(b.why) {
		ns, err = x.NextFlip(ctx, b.question, log.Revision(b.why.Revision))
	}
	ns = cmp.Or(ns, r.RecoveredUnixNs)
	return min(max(ns, b.LastUnixNs), x.untilNS), ignoreDamage(ctx, ignoreAbsent(err))
}

// ask returns nil unless the link fails at a time, and has done so since the end of a run or longer.
func (x *examiner) ask(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun, atNS int64) (*broken, error) {
	req, err := x.question(ctx, l, r, atNS)
	if req == nil {
		return nil, err
	}
	if b := x.follow(ctx, l, r, req, atNS); b != nil {
		return b, nil
	}
	why, err := x.Why(ctx, req, atNS)
	isNow := x.present && atNS == x.untilNS
	if err == nil && isNow && onlyProbesKnow(why, r) {
		why, err = x.Why(ctx, req, 0)
	}
	if errors.Is(err, past.ErrAbsent) {
		return nil, nil
	}
	if err != nil || (!isDenied(why) && !why.Evidence.GetFailing()) {
		return nil, err
	}
	b := newBroken(l, r, req, why, atNS)
	if b.SinceUnixNs > r.LastUnixNs+outageClockSlack || (r.Silent && !b.explainsSilence()) {
		return nil, nil
	}
	switch {
	case b.cause == nil:
	case l.Request == neverWorked:
		b.uninspected = x.wasUninspected(ctx, b, req)
	case why.Reason == string(verdict.ResultNoEndpoint):
		b.replaced = x.missesSuccessor(ctx, b, req)
	default:
		x.lookBack(ctx, b, req)
	}
	return b, ctx.Err()
}

// onlyProbesKnow reports whether an answer without probes may lack the reason.
func onlyProbesKnow(why *varvev1.WhyResponse, r *varvev1.FailureRun) bool {
	all := finding.Decode(why.Findings...)
	onlySilent := r.Silent && !isDenied(why)
	return onlySilent || finding.Has(all, finding.Lost) || finding.Has(all, finding.Stalls, finding.StopsReplying)
}

// follow returns a link that the log alone shows to have a known cause, or nil. So a large outage takes little time.
func (x *examiner) follow(ctx context.Context, l *varvev1.LinkHistory, r *varvev1.FailureRun, req *varvev1.WhyRequest, atNS int64) *broken {
	x.mu.Lock()
	known := x.found[:len(x.found):len(x.found)]
	x.mu.Unlock()
	if len(known) == 0 || !r.ByLog || !hasWorked(l) {
		return nil
	}
	why, err := x.WhyByLog(ctx, req, atNS)
	if err != nil || !isDenied(why) { // the whole question meets the same error
		return nil
	}
	b := newBroken(l, r, req, why, atNS)
	b.follows = slices.ContainsFunc(known, func(other *broken) bool {
		return other.cause != nil && other.cause.Revision == b.cause.GetRevision()
	})
	if !b.follows || b.SinceUnixNs > r.LastUnixNs+outageClockSlack || !b.workedBefore(l, r) {
		return nil
	}
	return b
}

// wasUninspected reports whether the connection of a request worked before the break, and no rule looked at its requests.
func (x *examiner) wasUninspected(ctx context.Context, b *broken, req *varvev1.WhyRequest) bool {
	before, err := x.Why(ctx, &varvev1.WhyRequest{From: req.From, To: req.To, Port: req.Port}, b.SinceUnixNs-1)
	inspects := func(side *varvev1.AuditSide) bool { return side.Requests != "" }
	return err == nil && before.Evidence.GetWorkedUnixNs() != 0 && !slices.ContainsFunc(before.Sides, inspects)
}

// missesSuccessor reports whether the workload that has lost an address has other pods, and the client reaches none of them.
func (x *examiner) missesSuccessor(ctx context.Context, b *broken, req *varvev1.WhyRequest) bool {
	owner := peerref.OfWorkload(fsm.ParseEndpointRef(workload.NameOf(strings.TrimPrefix(b.cause.Stream, "endpoint/"))))
	now, err := x.Why(ctx, &varvev1.WhyRequest{From: req.From, To: owner.String(), Port: req.Port}, b.askedNS)
	return err == nil && now.Evidence.GetWorkedUnixNs() < b.LastUnixNs-minLength
}

// lookBack finds the earlier use of a service, where the answer lacks it: the service has lost the address, or the client is
// one of many outside.
func (x *examiner) lookBack(ctx context.Context, b *broken, req *varvev1.WhyRequest) {
	isOutside := b.why.From.GetEndpoint()+b.why.From.GetNode() == ""
	lostAddress := b.why.Reason == string(verdict.ResultNoService) && b.why.Service == nil
	isNewClient := isOutside && b.why.Service != nil && b.used.GetWorkedUnixNs() == 0
	if !lostAddress && !isNewClient {
		return
	}
	earlier := &varvev1.WhyRequest{From: req.From, To: req.To, Port: req.Port}
	before, err := x.Why(ctx, earlier, b.SinceUnixNs-1)
	if err == nil && isOutside && !isDenied(before) {
		earlier.From = "reserved:world"
		before, err = x.Why(ctx, earlier, b.SinceUnixNs-1)
	}
	if err == nil && before.Service != nil { // else nothing is known to have worked
		b.To, b.used = servicePrefix+before.Service.Name, before.Evidence
	}
}

// isDenied also looks behind the outcome "undecided".
func isDenied(w *varvev1.WhyResponse) bool {
	passing := []verdict.Result{verdict.ResultAllowed, verdict.ResultAudited, verdict.ResultSomeRequests, verdict.ResultSomeMembers}
	return !slices.Contains(passing, verdict.Result(w.Reason))
}
