package audit

import (
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/verdict/finding"
)

// answerCauses names the changes behind an answer. sinceNS is the time in its first line.
func answerCauses(w *varvev1.WhyResponse, sinceNS int64) (all []finding.Finding) {
	flip := w.Flip
	switch tried := w.Diagnosis.GetCauses(); {
	case len(tried) > 0:
		return byAuthor(tried, sinceNS)
	case w.Evidence.GetFailing():
		for _, e := range slices.Backward(w.Evidence.Changes) {
			f := ofEvent(finding.Suspect, e)
			if strings.HasPrefix(e.Stream, "node/") { // its text has the settings
				f.Kind, f.Act = finding.NodeSuspect, e.Text
			}
			all = append(all, f)
		}
		return all
	case flip.GetEvent() == nil:
		return nil
	case len(flip.Expired) > 0 && flip.Expired[0].Revision == flip.Event.Revision:
		return finding.Of(finding.Change{Kind: finding.Expired, Revisions: []log.Revision{log.Revision(flip.Event.Revision)}})
	case flip.Before == Absent.String() && flip.Trigger == nil:
		if flip.After == Allowed.String() {
			return nil
		}
		return finding.Of(ofEvent(finding.FromBirth, flip.Event))
	case flip.After == Allowed.String() && flip.Before != flip.After:
		return finding.Of(ofEvent(finding.Repaired, flip.Event))
	}
	return byAuthor([]*varvev1.AuditEvent{flip.Event}, sinceNS)
}

// foundLate says if a recorder does not know when the first cause happened.
func foundLate(w *varvev1.WhyResponse) []finding.Finding {
	e := w.Flip.GetEvent()
	if tried := w.Diagnosis.GetCauses(); len(tried) > 0 {
		e = tried[0]
	}
	if e.GetEarliestUnixNs() <= recorded.BeforeTheLog {
		return nil
	}
	return finding.Of(finding.Late{Kind: finding.FoundLate, TimeNS: e.GetEarliestUnixNs()})
}

// byAuthor has one finding for the changes of each author. It names the first, and counts the others.
func byAuthor(events []*varvev1.AuditEvent, sinceNS int64) (all []finding.Finding) {
	for len(events) > 0 {
		first := events[0]
		isOwn := func(e *varvev1.AuditEvent) bool { return e.Actor == first.Actor && e.Kept == first.Kept }
		own := slices.DeleteFunc(slices.Clone(events), func(e *varvev1.AuditEvent) bool { return !isOwn(e) })
		f := ofEvent(finding.Caused, first)
		f.Revisions, f.More = answerRevisionsOf(own), uint64(len(own)-1)
		if !slices.ContainsFunc(own, func(e *varvev1.AuditEvent) bool { return e.TimeUnixNs == sinceNS }) {
			f.TimeNS = first.TimeUnixNs
		}
		all = append(all, f)
		events = slices.DeleteFunc(slices.Clone(events), isOwn)
	}
	return all
}

func ofEvent(kind finding.Kind[finding.Change], e *varvev1.AuditEvent) finding.Change {
	f := finding.Change{
		Kind:      kind,
		Revisions: []log.Revision{log.Revision(e.Revision)},
		Author:    author.Text(e.Actor),
		Act:       e.Act,
		Diff:      changedLines(e.Diff),
	}
	if e.Node != "" && strings.HasPrefix(e.Actor, "node:") {
		f.Author = "node " + e.Node
	}
	if !e.Kept {
		f.Kind = finding.NotKept
	}
	return f
}

func answerRevisionsOf(events []*varvev1.AuditEvent) (all []log.Revision) {
	for _, e := range events {
		all = append(all, log.Revision(e.Revision))
	}
	return all
}

// changedLines returns the lines that a unified diff changes, each run of them below the line before it. It is "" for a
// diff that adds or deletes a whole object.
func changedLines(diff string) string {
	var lines []string
	context, hasContext := "", false
	all := strings.Split(strings.TrimSuffix(diff, "\n"), "\n")
	for i := 0; i < len(all); i++ {
		switch line := all[i]; {
		case strings.HasPrefix(line, "--- "):
			i++ // the other name
		case strings.HasPrefix(line, "@@"):
			context = ""
		case strings.HasPrefix(line, " "):
			context, hasContext = line, true
		case context != "":
			lines, context = append(lines, context, line), ""
		default:
			lines = append(lines, line)
		}
	}
	if !hasContext && len(lines) > 2 {
		return ""
	}
	return strings.Join(dedent(lines), "\n")
}

// dedent removes the spaces that all lines of a diff have after their first character.
func dedent(lines []string) []string {
	needsFirstColumn := func(line string) bool { return len(line) < 2 || line[1] != ' ' }
	for len(lines) > 0 && !slices.ContainsFunc(lines, needsFirstColumn) {
		for i, line := range lines {
			lines[i] = line[:1] + line[2:]
		}
	}
	return lines
}
