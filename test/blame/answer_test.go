package blame

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/verdict/finding"
)

// shortAnswer returns what a user sees.
func (a *application) shortAnswer(q *varvev1.WhyRequest, at *testcluster.Machine) string {
	cmd := exec.CommandContext(a.Context(), binary, "--socket", at.Socket(), "audit", "why", "--from", q.From, "--to", q.To, "--port", q.Port)
	cmd.Env = append(os.Environ(), "TZ=UTC")
	out, _ := cmd.CombinedOutput() // the exit code was checked with the JSON
	return string(out)
}

// hasPlace reports whether one of some findings, or of their reasons, is about a place.
func hasPlace(all []*findingpb.Finding, place *findingpb.Finding) bool {
	return slices.ContainsFunc(all, func(f *findingpb.Finding) bool {
		onServer := place.Server == "" || f.Server == place.Server
		ofSubject := place.Subject == "" || f.Subject == place.Subject
		isThere := f.Kind == place.Kind && onServer && ofSubject
		return isThere || hasPlace(f.Because, place)
	})
}

// checkSize allows 12 lines of 120 columns, besides 12 lines of one diff or manifest.
func (a *application) checkSize(why *varvev1.WhyResponse, short string) {
	a.Helper()
	var blocks []string
	for _, f := range why.Findings {
		for line := range strings.SplitSeq(f.Block, "\n") {
			blocks = append(blocks, strings.TrimSpace(line))
		}
	}
	sentences, inBlock := 0, 0
	for line := range strings.Lines(short) {
		if len(strings.TrimSuffix(line, "\n")) > 120 {
			a.Errorf("this line is too long: %s", line)
		}
		if slices.Contains(blocks, strings.TrimSpace(line)) {
			inBlock++
		} else {
			sentences++
		}
	}
	if sentences > 12 || inBlock > 12 {
		a.Errorf("the answer has %d lines, and %d in a block:\n%s", sentences, inBlock, short)
	}
}

// checkFirstLine reports whether the answer begins with the failure. The time of a denial must name it for --at.
func (a *application) checkFirstLine(q *varvev1.WhyRequest, at *testcluster.Machine, why *varvev1.WhyResponse, short string) bool {
	a.Helper()
	first := why.Findings[0]
	since := time.Unix(0, first.TimeUnixNs).UTC().Format("15:04:05.000")
	switch {
	case why.Outcome == "denied" && !strings.HasPrefix(short, "denied since "+since+": "):
		a.Errorf("want a denial since %s:\n%s", since, short)
	case why.Outcome == "denied":
		args := []string{"--socket", at.Socket(), "audit", "why", "--from", a.namespace + "/client", "--to", q.To, "--port", q.Port}
		var past varvev1.WhyResponse
		a.ask(&past, "", append(args, "--at", finding.UTC(first.TimeUnixNs))...)
		if past.Revision < why.Flip.Revision {
			a.Errorf("--at %s means revision %d, and not %d", since, past.Revision, why.Flip.Revision)
		}
	case why.Evidence.GetFailing() && !strings.HasPrefix(short, "allowed, but failing"):
		a.Errorf("want a failure:\n%s", short)
	}
	return why.Outcome == "denied" || why.Evidence.GetFailing()
}

// checkMiss reports whether the nearest miss has the value that a mutation has set, if a default deny drops the connection.
func (a *application) checkMiss(m mutation, why *varvev1.WhyResponse, answer string) bool {
	a.Helper()
	isolates := slices.ContainsFunc(why.Sides, func(s *varvev1.AuditSide) bool { return s.Reason == "default deny" })
	if m.miss == "" || !isolates {
		return true
	}
	rules := briefOf(why, finding.Rule)
	hasValue := func(value string) bool { return strings.Contains(value, m.miss) }
	found := slices.ContainsFunc(rules, func(f *findingpb.Finding) bool {
		return slices.ContainsFunc(slices.Concat(f.Wanted, f.Found), hasValue)
	})
	if !found && finding.Contains[finding.Wants](finding.Decode(rules...)) {
		a.Errorf("the nearest miss lacks %s: %s", m.miss, answer)
	}
	return found
}

// briefOf returns the findings of the short answer, or only those of some parts.
func briefOf(why *varvev1.WhyResponse, parts ...finding.Part) []*findingpb.Finding {
	return slices.DeleteFunc(slices.Clone(why.Findings), func(f *findingpb.Finding) bool {
		return !f.Brief || (parts != nil && !slices.Contains(parts, finding.Part(f.Part)))
	})
}
