package redact

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/audit"
	"github.com/varve-net/varve/internal/feature/evidence"
	"github.com/varve-net/varve/internal/phrase"
	"github.com/varve-net/varve/policy"
)

// findingTexts replace the texts of a diagnosis, which may have commands and labels of any namespace.
var findingTexts = map[audit.Finding]string{
	audit.FindingBroken:      "Without %s, the connection works.",
	audit.FindingNeverWorked: "The connection is not known to have worked before. Without %s, it works.",
	audit.FindingFact:        "No change that can be undone has broken it.",
	audit.FindingNotLookedUp: "Nothing needs undoing: the client's next DNS query opens the address.",
	audit.FindingNoUndoing:   "No undoing of an earlier change helps.",
}

// diagnosis has no commands, since the reader may run none.
func (s sight) diagnosis(w *varvev1.WhyResponse) *varvev1.AuditDiagnosis {
	d := w.Diagnosis
	if d == nil {
		return nil
	}
	out := &varvev1.AuditDiagnosis{Finding: d.Finding, Causes: s.events(d.Causes, true), Allow: s.allow(w)}
	var revisions []string
	for _, e := range d.Causes {
		revisions = append(revisions, fmt.Sprint("revision ", e.Revision))
	}
	text := cmp.Or(findingTexts[audit.Finding(d.Finding)], "It is not known whether an undoing helps.")
	out.Text = strings.Replace(text, "%s", strings.Join(revisions, " and "), 1)
	if slices.ContainsFunc(d.Causes, func(e *varvev1.AuditEvent) bool { return !s.ownsEvent(e) }) {
		out.Text += " Ask the owner of what has changed outside your namespaces, or an admin."
	}
	if s.owns(w.From.Endpoint) {
		out.Names = d.Names
	}
	return out
}

// allow returns the narrowest policy if it can have no foreign label. That for a DNS name may select the DNS server.
func (s sight) allow(w *varvev1.WhyResponse) *varvev1.AuditAllow {
	a := w.Diagnosis.Allow
	outside := func(p *varvev1.AuditParty) bool { return p.Endpoint == "" && p.Node == "" && w.Service == nil }
	ownEnds := (s.owns(w.From.Endpoint) || outside(w.From)) && (s.ownsServer(w) || outside(w.To))
	if a == nil || !ownEnds || w.Name != nil {
		return nil
	}
	policies, _, err := policy.Parse("", []byte(a.Manifest), policy.Options{})
	if err != nil || slices.ContainsFunc(policies, func(p *policy.Policy) bool { return !s.ownsPolicy(p.Ref) }) {
		return nil
	}
	out := &varvev1.AuditAllow{Manifest: a.Manifest, Command: a.Command}
	if e := a.Effect; e != nil {
		out.Effect = &varvev1.AuditEffect{
			Opens:         e.Opens,
			Closes:        e.Closes,
			OtherRequests: e.OtherRequests,
			OtherServers:  e.OtherServers,
			AtLeast:       e.AtLeast,
			Text:          e.Text,
			Examples:      slices.DeleteFunc(slices.Clone(e.Examples), func(example string) bool { return !s.clean(example) }),
		}
	}
	return out
}

var failureTexts = map[evidence.Finding]string{
	evidence.Dropped:     "a node drops its packets.",
	evidence.Refused:     "nothing listens on the port.",
	evidence.Stranger:    "the service has caught a backend of another workload.",
	evidence.Unreachable: "packets are lost between two nodes.",
	evidence.Unanswered:  "the server does not answer.",
	evidence.DNS:         "the client cannot look up the name.",
	evidence.OldAddress:  "the client dials an address that the service has lost.",
}

// evidence leaves out the other servers of a foreign client.
func (s sight) evidence(w *varvev1.WhyResponse, ownClient bool) *varvev1.AuditEvidence {
	e := w.Evidence
	if e == nil {
		return nil
	}
	out := &varvev1.AuditEvidence{
		Finding:        e.Finding,
		Failing:        e.Failing,
		Disagrees:      e.Disagrees,
		FromUnixNs:     e.FromUnixNs,
		ToUnixNs:       e.ToUnixNs,
		WorkedUnixNs:   e.WorkedUnixNs,
		WorkedRevision: e.WorkedRevision,
		Changes:        s.events(e.Changes, false),
	}
	for _, b := range e.Backends {
		if ownClient || s.owns(b.Name) {
			out.Backends = append(out.Backends, s.backend(w.Service, b))
		}
	}
	if len(e.Incomplete) > 0 {
		out.Incomplete = []string{"The flow record of some node lacks a part of that time."}
	}
	out.Text = evidenceText(out)
	if ownClient && out.Incomplete == nil && e.Finding != string(evidence.DNS) { // those may quote other answers
		out.Text = s.cleanOr(e.Text, out.Text)
	}
	return out
}

func (s sight) backend(x *varvev1.VerdictService, b *varvev1.AuditBackend) *varvev1.AuditBackend {
	out := &varvev1.AuditBackend{
		Name:         s.workload(b.Name),
		Answered:     b.Answered,
		Refused:      b.Refused,
		Unanswered:   b.Unanswered,
		Dropped:      b.Dropped,
		WorkedUnixNs: b.WorkedUnixNs,
		Failing:      b.Failing,
		Former:       b.Former,
	}
	if s.ownsBackend(x, b.Name) {
		out.Address, out.Node = b.Address, b.Node
	}
	return out
}

// evidenceText words redacted evidence.
func evidenceText(e *varvev1.AuditEvidence) string {
	var sentences []string
	switch {
	case e.Failing:
		sentences = append(sentences, "But it fails: "+cmp.Or(failureTexts[evidence.Finding(e.Finding)], e.Finding+"."))
	case e.Disagrees:
		sentences = append(sentences, "But the recorded packets disagree with the verdict; tell an admin.")
	}
	var answered, refused, unanswered, dropped uint64
	for _, b := range e.Backends {
		answered += b.Answered
		refused += b.Refused
		unanswered += b.Unanswered
		dropped += b.Dropped
	}
	if answered+refused+unanswered+dropped == 0 {
		sentences = append(sentences, "No result of such a connection is recorded.")
	} else {
		sentences = append(sentences, fmt.Sprintf("Recorded since %s: %d answered, %d refused by the server, %d unanswered, %s dropped.",
			stamp(e.FromUnixNs), answered, refused, unanswered, phrase.Count(int(dropped), "packet")))
	}
	if e.WorkedUnixNs != 0 {
		sentences = append(sentences, fmt.Sprintf("One last worked at %s, at revision %d.", stamp(e.WorkedUnixNs), e.WorkedRevision))
	}
	return strings.Join(append(sentences, e.Incomplete...), " ")
}

func stamp(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
