package audit

import (
	"cmp"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in answer*.go makes the report of `audit why` from its facts, and reads nothing. The first line, the causes and the
// remedies follow from the facts in the response. So after a team's filter has taken fields out, the same code makes the
// report that the team may see.

// answerOf returns the response for an investigation.
func answerOf(view fsm.View, found *Investigation, j states.Judgement) *varvev1.WhyResponse {
	w := investigationResponse(view, found)
	w.Outcome, w.Reason = j.Outcome, string(j.Result)
	explanation := found.explanation()
	isRecorder := finding.Recorder.In(j.Report.Findings)
	switch {
	case j.Result == verdict.ResultLockdown: // the flip is about what the log allows, and would name a wrong cause
		w.Flip, w.Evidence.Failing, w.Evidence.Disagrees = nil, false, false
		explanation = finding.Without(explanation, finding.Rule, finding.Failure)
	case w.Evidence.Failing && !isRecorder && j.Result != verdict.ResultSomeMembers: // the agent knows what the client experiences
		w.Outcome = found.Outcome.String()
	case finding.Has(explanation, finding.PacketsPass): // the packets outrank the policies
		w.Outcome = states.Undecided
	case j.Outcome == states.Allowed && len(found.Evidence.Silent) > 0: // the connection may fail there
		explanation = slices.DeleteFunc(explanation, func(f finding.Finding) bool { return finding.KindOf(f) == string(finding.FlowsMissing) })
		explanation = append(explanation, finding.Gap{Kind: finding.EvidenceMissing, Nodes: found.Evidence.Silent})
	}
	j.Report.Add(explanation...)
	FillAnswer(w, j.Report)
	return w
}

// FlowAnswer returns the response for a recorded flow. No gap changes its outcome, since the flow shows that.
func FlowAnswer(view fsm.View, why *Why, j states.Judgement) *varvev1.WhyResponse {
	w := whyResponse(view, why)
	if len(j.Report.Gaps) == 0 {
		j.Report = finding.Report{Findings: slices.Concat(why.Answer.Conclusion, why.Answer.Assumptions)}
	}
	j.Report.Add(why.explanation()...)
	FillAnswer(w, j.Report)
	return w
}

// FillAnswer gives a report its first line, causes and remedies, and fills the fields of the response from it.
func FillAnswer(w *varvev1.WhyResponse, r finding.Report) {
	first := headline(w, r)
	changes := slices.DeleteFunc(finding.In(r.Findings, finding.Cause), followsFromResponse)
	if !finding.Has(changes, finding.AfterGap) || len(w.Diagnosis.GetCauses()) > 0 {
		changes = slices.Concat(answerCauses(w, first.TimeNS), foundLate(w), changes)
	}
	rest := finding.Without(r.Findings, finding.Headline, finding.Cause, finding.Remedy)
	all := slices.Concat(finding.Of(first), finding.Of(r.Gaps...), rest, changes, remedies(w.Diagnosis))
	w.Findings, w.Doubts = finding.Encode(all...), finding.Encode(r.Gaps...)

	text := func(parts ...finding.Part) string { return finding.Text(finding.In(all, parts...)...) }
	w.Explanation, w.Caveat = text(finding.Verdict), text(finding.Caveat, finding.Lookup)
	if w.Diagnosis != nil {
		w.Diagnosis.Text = text(finding.Trial)
	}
	if w.Evidence != nil {
		w.Evidence.Text, w.Evidence.Incomplete = text(finding.Failure, finding.Evidence), incompleteRecords(all)
	}
}

// followsFromResponse reports whether a finding about a change has a field of the response behind it.
func followsFromResponse(f finding.Finding) bool {
	_, isChange := f.(finding.Change)
	return isChange || finding.KindOf(f) == string(finding.FoundLate)
}

// incompleteRecords has a sentence for each gap in the flow record of a node.
func incompleteRecords(all []finding.Finding) (sentences []string) {
	for _, f := range all {
		g, isGap := f.(finding.Gap)
		ofRecord := finding.PartOf(f) == finding.Evidence || g.Kind == finding.EvidenceMissing
		if isGap && ofRecord && len(g.Nodes) > 0 {
			sentences = append(sentences, finding.Text(g))
		}
	}
	return sentences
}

// ExplainAnswer adds findings to the explanation of a flow, and fills the fields that have their sentences.
func ExplainAnswer(e *varvev1.ExplainTrafficResponse, more ...finding.Finding) {
	all := slices.Concat(more, finding.Decode(e.Findings...))
	e.Findings = finding.Encode(all...)
	e.Problem = finding.Text(finding.In(all, finding.Failure)...)
	e.Enforcement = finding.Text(finding.In(all, finding.Caveat)...)
}

// headline says what the client experiences, and since when.
func headline(w *varvev1.WhyResponse, r finding.Report) finding.Outcome {
	asked, _ := finding.First[finding.Outcome](r.Findings)
	f := finding.Outcome{Kind: finding.AtState, Link: asked.Link, Word: w.Outcome, Revision: log.Revision(w.Revision)}
	f.Client, f.Server = cmp.Or(f.Client, w.From.GetName()), cmp.Or(f.Server, w.To.GetName())
	f.Port = cmp.Or(f.Port, w.Port)
	switch {
	case w.Evidence.GetFailing() && w.Outcome != states.Denied:
		f.Kind, f.TimeNS = finding.Failing, failingSince(w)
	case finding.Has(r.Gaps, finding.PacketsPass):
		f.Kind = finding.Passing
	case finding.Has(r.Gaps, finding.RepliesMissing):
		f.Kind = finding.WithoutReplies
	case w.Flip != nil && w.Outcome != states.Undecided:
		f.Kind, f.TimeNS = finding.Since, w.Flip.TimeUnixNs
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

func remedies(d *varvev1.AuditDiagnosis) (all []finding.Finding) {
	var commands []string
	for _, command := range d.GetCommands() {
		commands = append(commands, strings.TrimSuffix(command, withoutAsking))
	}
	if len(commands) > 0 {
		undo := finding.Undo{Kind: finding.UndoOne, Command: commands[0], Because: sideEffects(d.Effect)}
		if len(commands) > 1 {
			undo.Kind, undo.Command = finding.UndoMany, ""
			undo.Count, undo.Block = uint64(len(commands)), strings.Join(commands, "\n")
		}
		// The same change of other pods is a part of the cause.
		others := slices.DeleteFunc(slices.Clone(d.AlsoUndone), isOfPodOrNode)
		if len(others) > 0 {
			undo.Because = append(undo.Because, finding.AlsoUndoes{Revisions: answerRevisionsOf(others)})
		}
		all = append(all, undo)
	}
	if a := d.GetAllow(); a != nil {
		allow := finding.Allow{PolicyKind: a.Kind, Because: sideEffects(a.Effect)}
		allow.Command, allow.Manifest, _ = strings.Cut(a.Command, "\n")
		all = append(all, allow)
	}
	return all
}

func isOfPodOrNode(e *varvev1.AuditEvent) bool {
	topic, _, _ := strings.Cut(e.Stream, "/")
	return topic == "endpoint" || topic == "node"
}

// sideEffects returns none if they are not known.
func sideEffects(e *varvev1.AuditEffect) (all []finding.Finding) {
	if e == nil {
		return nil
	}
	add := func(kind finding.Kind[finding.SideEffect], count uint32) {
		f := finding.SideEffect{Kind: kind, Count: uint64(count)}
		if e.AtLeast {
			f.Bound = "at least"
		}
		if count > 0 {
			all = append(all, f)
		}
	}
	add(finding.Opens, e.Opens)
	add(finding.Closes, e.Closes)
	add(finding.Redirects, e.OtherServers)
	add(finding.OtherRequests, e.OtherRequests)
	switch {
	case len(all) > 0:
		return all
	case e.AtLeast:
		return finding.Of(finding.UnknownEffect)
	}
	return finding.Of(finding.NoEffect)
}
