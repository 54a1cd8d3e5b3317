package redact

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/verdict/finding"
)

// clusterDNS is the one foreign service that each reader may know. Each pod depends on it.
const clusterDNS = "kube-system/kube-dns"

// isForeign reports whether a party is a pod, a workload or a service that the reader does not own. Addresses, names and
// nodes belong to nobody.
func (s sight) isForeign(party string) bool {
	_, err := netip.ParsePrefix(party)
	return err != nil && strings.Contains(party, "/") && !s.owns(bareName(party))
}

// findings filters a list. asked is a service that the reader has asked about, or "".
func (s sight) findings(all []*findingpb.Finding, asked string) []*findingpb.Finding {
	return each(all, func(f *findingpb.Finding) *findingpb.Finding { return s.finding(f, asked) })
}

// finding returns the fields that the reader may see. Without some, the sentence gets shorter, or there is none. It returns
// nil for a finding about a foreign connection.
func (s sight) finding(f *findingpb.Finding, asked string) *findingpb.Finding {
	objects := []string{f.Client, f.Server, f.Subject, f.Service}
	ownsOne := slices.ContainsFunc(objects, func(name string) bool { return strings.Contains(name, "/") && !s.isForeign(name) })
	if s.isForeign(f.Client) && !ownsOne {
		return nil
	}
	out := &findingpb.Finding{
		Kind:        f.Kind,
		Client:      s.subject(f.Client),
		Server:      s.subject(f.Server),
		Subject:     s.subject(f.Subject),
		Name:        f.Name,
		Direction:   f.Direction,
		Denying:     s.rules(f.Denying, true),
		Allowing:    s.rules(f.Allowing, false),
		Nodes:       f.Nodes,
		Port:        f.Port,
		TargetPort:  f.TargetPort,
		Revisions:   f.Revisions,
		TimeUnixNs:  f.TimeUnixNs,
		UntilUnixNs: f.UntilUnixNs,
		Count:       f.Count,
		Total:       f.Total,
		Reason:      f.Reason,
		Because:     s.findings(f.Because, asked),
	}
	if !s.isForeign(f.Service) || f.Service == asked || f.Service == clusterDNS {
		out.Service = f.Service
	}
	// What is wanted belongs to the rules or to the service. All else belongs to all that the finding names.
	rules := slices.Concat(f.Denying, f.Allowing)
	ownRules := !s.hasForeignRule(rules)
	namesAny := len(rules) > 0 || f.Service != ""
	if ownRules && !s.isForeign(f.Service) && namesAny {
		out.Wanted = f.Wanted
	}
	if ownRules && ownsOne && !slices.ContainsFunc(objects, s.isForeign) {
		out.Found, out.Detail = f.Found, f.Detail
	}
	return out
}

// visible returns a finding with the fields that the reader may see, unless it then has no sentence.
func (s sight) visible(f *findingpb.Finding, asked string) (finding.Finding, bool) {
	kept := s.finding(f, asked)
	if kept == nil {
		return nil, false
	}
	found := finding.Decode(kept)[0]
	return found, finding.Text(found) != ""
}

// gaps filters the doubts of a response. One that loses its sentence still counts.
func (s sight) gaps(all []*findingpb.Finding, asked string) (gaps []finding.Gap) {
	for _, m := range all {
		f, hasSentence := s.visible(m, asked)
		if g, isGap := f.(finding.Gap); isGap && hasSentence {
			gaps = append(gaps, g)
		}
	}
	if len(gaps) < len(all) {
		gaps = append(gaps, finding.Gap{Kind: finding.HiddenDoubt})
	}
	return gaps
}

// report filters the report of an answer. A shorter sentence stands for a verdict or a caveat that is left out.
func (s sight) report(w *varvev1.WhyResponse) finding.Report {
	asked := w.Service.GetName()
	r := finding.Report{Gaps: s.gaps(w.Doubts, asked)}
	gaps := finding.DecodeGaps(w.Doubts...)
	hidden := map[finding.Part]bool{}
	for i := 0; i < len(w.Findings); i++ {
		m := w.Findings[i]
		f, ok := s.visible(m, asked)
		switch {
		case finding.Has(gaps, finding.Kind[finding.Gap](m.Kind)):
		case ok:
			r.Findings = append(r.Findings, f)
		case finding.Contains[finding.Wants](finding.Decode(m)):
			i++ // the next one says what is there in its place
		case m.Brief:
			hidden[finding.Part(m.Part)] = true
		}
	}
	if len(finding.In(r.Findings, finding.Verdict)) == 0 {
		r.Add(finding.Result{Result: w.Reason})
	}
	if hidden[finding.Caveat] || hidden[finding.Lookup] {
		r.Add(finding.Hidden)
	}
	if hidden[finding.Failure] && len(finding.In(r.Findings, finding.Failure)) == 0 {
		r.Add(finding.FailsElsewhere)
	}
	return r
}

// resultText returns a sentence without names for a reason; "" for "absent".
func resultText(reason string) string { return finding.Text(finding.Result{Result: reason}) }
