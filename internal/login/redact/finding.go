package redact

import (
	"net/netip"
	"slices"
	"strings"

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
func (s sight) findings(all []*finding.Finding, asked string) []*finding.Finding {
	return each(all, func(f *finding.Finding) *finding.Finding { return s.finding(f, asked) })
}

// finding returns the fields that the reader may see. Without some, the sentence gets shorter, or there is none. It returns
// nil for a finding about a foreign connection.
func (s sight) finding(f *finding.Finding, asked string) *finding.Finding {
	objects := []string{f.Client, f.Server, f.Subject, f.Service}
	ownsOne := slices.ContainsFunc(objects, func(name string) bool { return strings.Contains(name, "/") && !s.isForeign(name) })
	if s.isForeign(f.Client) && !ownsOne {
		return nil
	}
	out := &finding.Finding{
		Kind:       f.Kind,
		Client:     s.subject(f.Client),
		Server:     s.subject(f.Server),
		Subject:    s.subject(f.Subject),
		Name:       f.Name,
		Direction:  f.Direction,
		Denying:    s.rules(f.Denying, true),
		Allowing:   s.rules(f.Allowing, false),
		Nodes:      f.Nodes,
		Port:       f.Port,
		TargetPort: f.TargetPort,
		Revisions:  f.Revisions,
		TimeUnixNs: f.TimeUnixNs,
		Count:      f.Count,
		Total:      f.Total,
		Reason:     f.Reason,
		Because:    s.findings(f.Because, asked),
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

// doubts filters a list of doubts. One that loses its sentence still counts.
func (s sight) doubts(all []*finding.Finding, asked string) []*finding.Finding {
	visible := finding.Doubts(s.findings(all, asked)...)
	if len(visible) < len(all) {
		return finding.Doubts(append(visible, &finding.Finding{Kind: finding.HiddenDoubt})...)
	}
	return visible
}

// whyFindings filters the findings of an answer. A shorter sentence stands for a verdict or a caveat that is left out.
func (s sight) whyFindings(all []*finding.Finding, asked, reason string) []*finding.Finding {
	var visible []*finding.Finding
	hidden := map[finding.Part]bool{}
	for i := 0; i < len(all); i++ {
		f := all[i]
		kept := s.finding(f, asked)
		if kept == nil || finding.Text(kept) == "" {
			hidden[finding.PartOf(f)] = hidden[finding.PartOf(f)] || f.Brief
			if finding.IsMiss(f) {
				i++ // the next one says what is there in its place
			}
			continue
		}
		visible = append(visible, kept)
	}
	if len(finding.In(visible, finding.Verdict)) == 0 {
		visible = append(visible, &finding.Finding{Kind: finding.Result, Reason: reason})
	}
	if hidden[finding.Caveat] || hidden[finding.Lookup] {
		visible = append(visible, &finding.Finding{Kind: finding.Hidden})
	}
	if hidden[finding.Failure] && len(finding.In(visible, finding.Failure)) == 0 {
		visible = append(visible, &finding.Finding{Kind: finding.FailsElsewhere})
	}
	return visible
}

// resultText returns a sentence without names for a reason; "" for "absent".
func resultText(reason string) string {
	return finding.Text(&finding.Finding{Kind: finding.Result, Reason: reason})
}
