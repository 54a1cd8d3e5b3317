// Package render formats the parts of API responses that commands of several groups show.
package render

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/policyref"
	"github.com/varve-net/varve/verdict"
)

// Outcome returns the text for an outcome, in colour.
func Outcome(out *output.Printer, o string) string {
	switch o {
	case "allowed":
		return out.Colors.Good.Sprint(o)
	case "denied":
		return out.Colors.Bad.Sprint(o)
	}
	return out.Colors.Warn.Sprint(o)
}

// Verdict returns the text for a verdict, in colour.
func Verdict(out *output.Printer, v string) string {
	switch v {
	case "allow":
		return out.Colors.Good.Sprint(v)
	case "deny":
		return out.Colors.Bad.Sprint(v)
	default:
		return human.OrDash(v)
	}
}

// RuleList returns the rules behind a verdict, with the revisions that created them.
func RuleList(rules []string, revisions []uint64) string {
	out := strings.Join(rules, ", ")
	if out == "" || len(revisions) == 0 {
		return out
	}
	parts := make([]string, len(revisions))
	for i, r := range revisions {
		parts[i] = human.Number(r)
	}
	return fmt.Sprintf("%s (revision %s)", out, strings.Join(parts, ", "))
}

// ShowVerdictService prints which backends of a service a verdict is about.
func ShowVerdictService(out *output.Printer, s *varvev1.VerdictService) {
	if len(s.GetBackends()) == 0 {
		return
	}
	fmt.Fprintf(out.Stdout, "\nThis is the answer for one backend of service %s, port %s. All backends that get new connections:\n",
		s.Name, s.Port)
	g := output.NewGrid("BACKEND", "NAME", "VERDICT")
	for _, b := range s.Backends {
		verdict := Verdict(out, "deny")
		if b.Allowed {
			verdict = Verdict(out, "allow")
		}
		g.Add(human.OrDash(b.Address), human.OrDash(b.Name), verdict)
	}
	out.PrintGrid(g, "")
}

// Reasons returns what decided, each reason with its revision.
func Reasons(d *varvev1.DirectionVerdict) (because, revisions []string) {
	add := func(text string, revision uint64) {
		because = append(because, text)
		if revision == 0 {
			revisions = append(revisions, "-")
		} else {
			revisions = append(revisions, human.Number(revision))
		}
	}
	for _, r := range slices.Concat(d.PassedBy, d.Rules) {
		add(r.Text, r.Revision)
	}
	for _, i := range d.IsolatedBy {
		text := policyref.Arg(i.Policy)
		if i.Spec > 0 {
			text += fmt.Sprintf(" specs[%d]", i.Spec)
		}
		add(d.Reason+": isolated by "+text, i.Revision)
	}
	if len(because) == len(d.PassedBy) {
		add(d.Reason, 0)
	}
	switch {
	case d.RequestRule != "":
		add("its HTTP or TLS rule: "+d.RequestRule, 0)
	case d.RequestProblem != "":
		add(d.RequestProblem, 0)
	case d.Requests != "" && (d.Reason == string(verdict.ByRequest) || d.Reason == string(verdict.ByDNSName)):
		add(d.Reason+"; open for "+d.Requests, 0)
	case d.Requests != "":
		add("open for "+d.Requests, 0)
	}
	return because, revisions
}

// MatchText says, in colour, whether two digests are equal.
func MatchText(out *output.Printer, want, have []byte) string {
	if bytes.Equal(want, have) {
		return out.Colors.Good.Sprint("same")
	}
	return out.Colors.Bad.Sprint("DIFFERS")
}
