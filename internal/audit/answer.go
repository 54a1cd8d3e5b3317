package audit

import (
	"cmp"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in answer*.go completes the response to `audit why`. It reads only the response. So after a team's filter has taken
// fields out, the same function makes the answer that the team may see.

// CompleteAnswer adds the first line, the causes and the remedies to the findings, ranks them, and fills the fields that have
// their sentences.
func CompleteAnswer(w *varvev1.WhyResponse) {
	first := headline(w)
	all := finding.Without(w.Findings, finding.Headline, finding.Cause, finding.Remedy)
	changes := slices.DeleteFunc(slices.Clone(w.Findings), func(f *finding.Finding) bool { return !slices.Contains(given, f.Kind) })
	if finding.First(changes, finding.AfterGap) == nil || len(w.Diagnosis.GetCauses()) > 0 {
		changes = slices.Concat(answerCauses(w, first.TimeUnixNs), foundLate(w), changes)
	}
	w.Findings = finding.Rank(slices.Concat(finding.Of(first), all, changes, remedies(w.Diagnosis)))
	text := func(parts ...finding.Part) string { return finding.Text(finding.In(w.Findings, parts...)...) }
	w.Explanation = text(finding.Verdict)
	w.Caveat = finding.Text(finding.In(all, finding.Caveat, finding.Lookup)...)
	if w.Diagnosis != nil {
		w.Diagnosis.Text = text(finding.Trial)
	}
	if w.Evidence != nil {
		w.Evidence.Text = text(finding.Failure, finding.Evidence)
	}
}

// given are the kinds about changes that no other field of a response has.
var given = []string{
	finding.AlreadySo, finding.FoundFirst, finding.AfterGap, finding.ListedLater, finding.ForeignChange, finding.ForeignListed,
}

// UndecidedAnswer is the outcome where the log may not show what was in force.
const UndecidedAnswer = "undecided"

// QualifyAnswer adds what the server knows beside the log. The caller must call [CompleteAnswer] afterwards. An agent that has seen the
// packets fail knows what the client experiences, so its outcome stays.
func QualifyAnswer(w *varvev1.WhyResponse, q states.Qualified) {
	w.Findings, w.Doubts = slices.Concat(q.Findings, w.Findings), q.Gaps
	ofRecorder := finding.First(q.Findings, finding.Recorder) != nil
	if len(q.Gaps) > 0 && (ofRecorder || !w.Evidence.GetFailing()) {
		w.Outcome = UndecidedAnswer
	}
}

// ExplainAnswer adds findings to the explanation of a flow, and fills the fields that have their sentences.
func ExplainAnswer(e *varvev1.ExplainTrafficResponse, more ...*finding.Finding) {
	e.Findings = finding.Rank(slices.Concat(more, e.Findings))
	e.Problem = finding.Text(finding.In(e.Findings, finding.Failure)...)
	e.Enforcement = finding.Text(finding.In(e.Findings, finding.Caveat)...)
}

// headline says what the client experiences, and since when.
func headline(w *varvev1.WhyResponse) *finding.Finding {
	asked := cmp.Or(finding.First(w.Findings, finding.AtState, finding.Since, finding.Failing), new(finding.Finding))
	f := &finding.Finding{
		Kind:      finding.AtState,
		Reason:    w.Outcome,
		Revisions: []uint64{w.Revision},
		Client:    cmp.Or(asked.Client, w.From.GetName()),
		Server:    cmp.Or(asked.Server, w.To.GetName()),
		Service:   asked.Service,
		Port:      cmp.Or(asked.Port, w.Port),
		Detail:    asked.Detail,
	}
	isDecided := w.Outcome == Allowed.String() || w.Outcome == Denied.String()
	switch {
	case w.Evidence.GetFailing() && w.Outcome == Allowed.String():
		f.Kind, f.TimeUnixNs = finding.Failing, failingSince(w)
	case w.Flip != nil && isDecided:
		f.Kind, f.TimeUnixNs = finding.Since, w.Flip.TimeUnixNs
	}
	return f
}

// failingSince is the time of the last cause, unless a connection has worked after that. Then it is that of the first failure.
func failingSince(w *varvev1.WhyResponse) int64 {
	if all := w.Diagnosis.GetCauses(); len(all) > 0 && all[len(all)-1].TimeUnixNs > w.Evidence.WorkedUnixNs {
		return all[len(all)-1].TimeUnixNs
	}
	return w.Evidence.FailingSinceUnixNs
}

func remedies(d *varvev1.AuditDiagnosis) (all []*finding.Finding) {
	if commands := d.GetCommands(); len(commands) > 0 {
		undo := &finding.Finding{Kind: finding.Undo, Command: commands[0], Because: sideEffects(d.Effect)}
		if len(commands) > 1 {
			undo.Kind, undo.Command = finding.UndoMany, ""
			undo.Count, undo.Block = uint64(len(commands)), strings.Join(commands, "\n")
		}
		// The same change of other pods is a part of the cause.
		others := slices.DeleteFunc(slices.Clone(d.AlsoUndone), isOfPodOrNode)
		if len(others) > 0 {
			undo.Because = append(undo.Because, &finding.Finding{Kind: finding.AlsoUndoes, Revisions: answerRevisionsOf(others)})
		}
		all = append(all, undo)
	}
	if a := d.GetAllow(); a != nil {
		allow := &finding.Finding{Kind: finding.Allow, Reason: a.Kind, Because: sideEffects(a.Effect)}
		allow.Command, allow.Block, _ = strings.Cut(a.Command, "\n")
		all = append(all, allow)
	}
	return all
}

func isOfPodOrNode(e *varvev1.AuditEvent) bool {
	topic, _, _ := strings.Cut(e.Stream, "/")
	return topic == "endpoint" || topic == "node"
}

// sideEffects returns none if they are not known.
func sideEffects(e *varvev1.AuditEffect) []*finding.Finding {
	if e == nil {
		return nil
	}
	return finding.Effect{
		Opens:         uint64(e.Opens),
		Closes:        uint64(e.Closes),
		OtherServers:  uint64(e.OtherServers),
		OtherRequests: uint64(e.OtherRequests),
		AtLeast:       e.AtLeast,
	}.Findings()
}
