package redact

import (
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict/finding"
)

func (s sight) ownsEvent(e *varvev1.AuditEvent) bool {
	return e.GetKept() && s.limit.OwnsStream(e.Stream, e.TimeUnixNs)
}

// event returns an own event whole. Of a foreign one it returns the time, and the object's name if the event denies.
func (s sight) event(e *varvev1.AuditEvent, denies bool) *varvev1.AuditEvent {
	if e == nil {
		return nil
	}
	out := &varvev1.AuditEvent{
		Revision:       e.Revision,
		Kept:           e.Kept,
		TimeUnixNs:     e.TimeUnixNs,
		EarliestUnixNs: e.EarliestUnixNs,
		Kind:           e.Kind,
		Owner:          e.Owner,
	}
	switch {
	case !e.Kept:
	case !s.ownsEvent(e) || e.Rejected != "":
		out.Stream, out.Text = foreignChange(e, denies)
		out.Act = finding.Text(finding.ActOf(e.Kind, out.Stream))
	default:
		out.Stream, out.Text = e.Stream, e.Text
		out.Actor, out.AuthorKind = e.Actor, e.AuthorKind
		out.Node = e.Node
		out.Roles, out.Act = e.Roles, finding.Text(finding.ActOf(e.Kind, e.Stream))
		if s.ownsDiff(e.Diff) { // the act may have the same values
			out.Diff, out.Act = e.Diff, e.Act
		}
	}
	return out
}

func (s sight) events(all []*varvev1.AuditEvent, deny bool) []*varvev1.AuditEvent {
	return each(all, func(e *varvev1.AuditEvent) *varvev1.AuditEvent { return s.event(e, deny) })
}

// ownsDiff reports whether each object of a diff is the reader's.
func (s sight) ownsDiff(diff string) bool {
	for line := range strings.Lines(diff) {
		stream, isHeader := strings.CutPrefix(strings.TrimSpace(line), "--- ")
		if isHeader && !s.limit.OwnsStream(stream, s.atNS) {
			return false
		}
	}
	return true
}

// namedObjects has the words for the streams whose names a reader may learn.
var namedObjects = map[string]string{
	"policy":    "policy",
	"namespace": "namespace",
	"endpoint":  "a pod of",
	"service":   "service",
	"backends":  "the backends of",
	"node":      "node",
}

// foreignChange returns the stream and the text of a foreign event.
func foreignChange(e *varvev1.AuditEvent, named bool) (stream, text string) {
	kind, name, _ := strings.Cut(e.Stream, "/")
	object, ok := namedObjects[kind]
	if !named || !ok {
		return "", e.Kind + ", outside your namespaces"
	}
	if kind == "endpoint" {
		name = workload.NameOf(name)
	}
	verb := "changes"
	if strings.HasSuffix(e.Kind, "-deleted") {
		verb = "deletes"
	} else if kind == "policy" {
		verb = "sets"
	}
	return kind + "/" + name, verb + " " + object + " " + name + ", outside your namespaces"
}

// flip returns a change of the outcome. Its learned addresses belong to the client.
func (s sight) flip(f *varvev1.AuditFlip, ownClient bool) *varvev1.AuditFlip {
	if f == nil {
		return nil
	}
	out := &varvev1.AuditFlip{
		Revision:     f.Revision,
		TimeUnixNs:   f.TimeUnixNs,
		Before:       f.Before,
		After:        f.After,
		ReasonBefore: f.ReasonBefore,
		Reason:       f.Reason,
		Event:        s.event(f.Event, f.After == denied),
		Trigger:      s.event(f.Trigger, false),
	}
	if f.Explanation != "" {
		out.Explanation = resultText(f.Reason)
	}
	if ownClient {
		out.Expired = f.Expired
	}
	return out
}
