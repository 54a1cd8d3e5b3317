package convert

import (
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/yamltext"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// Source is the text of a policy, with marks on the lines that matter for a verdict.
type Source struct {
	Ref      policy.Ref
	Revision log.Revision
	YAML     string
	Marks    []Mark
}

// Mark marks some lines of a Source.
type Mark struct {
	First, Last int // line numbers, from 1
	Allows      bool
	Text        string
}

// SourceOf returns the text of a policy. It returns nil if the policy does not exist, or
// was appended without a text.
func SourceOf(view fsm.View, ref policy.Ref) *Source {
	p, ok := view.Policy(ref)
	if !ok || p.Set.GetManifest() == "" {
		return nil
	}
	text, err := yamltext.FromJSON([]byte(p.Set.GetManifest()))
	if err != nil {
		return nil
	}
	return &Source{Ref: ref, Revision: p.Revision, YAML: string(text)}
}

// DecidingSources returns the policies behind an answer: those that refuse or, if none refuses,
// those that allow.
func DecidingSources(view fsm.View, a *verdict.Answer) []*Source {
	var all sources
	for d, side := range [...]*verdict.Side{policy.Egress: &a.Egress, policy.Ingress: &a.Ingress} {
		d := policy.Direction(d)
		if !a.Allowed() && side.Allowed {
			continue
		}
		subject, other := a.From, a.To
		if d == policy.Ingress {
			subject, other = other, subject
		}
		if side.Reason == verdict.ByRequest || side.Reason == verdict.ByDNSName {
			all.markRequestRules(view, a, side)
			continue
		}
		for _, r := range side.PassedBy {
			all.markRule(view, r.RuleRef, Mark{Allows: side.Allowed, Text: markText(finding.MarkPasses, other)})
		}
		for _, r := range side.Rules {
			kind := finding.MarkAdmits
			if r.Section.Denies() {
				kind = finding.MarkDenies
			}
			all.markRule(view, r.RuleRef, Mark{Allows: !r.Section.Denies(), Text: markText(kind, other)})
		}
		if side.Reason == verdict.ProtocolClosed {
			all.markSelecting(view, side.Isolated, subject)
		}
		if side.Reason != verdict.DefaultDeny {
			continue
		}
		near, ok := a.NearestMiss(view, d)
		for _, i := range side.Isolated {
			if source := all.get(view, i.Policy); source != nil && (!ok || near.Rule.Policy != i.Policy) {
				source.mark(specPath(view, i.Policy, i.Spec), Mark{Text: markText(finding.MarkIsolates, subject)})
			}
		}
		if ok {
			all.markRule(view, near.Rule, Mark{Text: finding.Text(near.Findings...)}, near.Missing...)
		}
	}
	slices.SortFunc(all.list, func(a, b *Source) int { return strings.Compare(a.Ref.String(), b.Ref.String()) })
	return all.list
}

func markText(kind finding.Kind[finding.Mark], p verdict.Party) string {
	return finding.Text(finding.Mark{Kind: kind, Subject: p.String()})
}

type sources struct{ list []*Source }

// markSelecting marks the specs that close protocols without ports for a subject.
func (s *sources) markSelecting(view fsm.View, specs []verdict.Isolation, subject verdict.Party) {
	text := markText(finding.MarkSelects, subject)
	for _, i := range specs {
		if source := s.get(view, i.Policy); source != nil {
			source.mark(specPath(view, i.Policy, i.Spec), Mark{Text: text})
		}
	}
}

func (s *sources) get(view fsm.View, ref policy.Ref) *Source {
	if i := slices.IndexFunc(s.list, func(s *Source) bool { return s.Ref == ref }); i >= 0 {
		return s.list[i]
	}
	source := SourceOf(view, ref)
	if source != nil {
		s.list = append(s.list, source)
	}
	return source
}

// markRule marks a rule, or the line in it with the label that the peer does not have.
func (s *sources) markRule(view fsm.View, r projections.RuleRef, m Mark, missing ...policy.Miss) {
	if r.Implicit != "" {
		return
	}
	source := s.get(view, r.Policy)
	if source == nil {
		return
	}
	path := append(specPath(view, r.Policy, r.Spec), r.Section.String(), fmt.Sprint(r.Index))
	source.mark(path, m, missing...)
}

func (s *Source) mark(path []string, m Mark, missing ...policy.Miss) {
	m.First, m.Last = yamltext.Lines([]byte(s.YAML), path...)
	if m.First == 0 {
		return
	}
	lines := strings.Split(s.YAML, "\n")
	for at := m.First; at <= m.Last && len(missing) > 0; at++ {
		if key := missing[0].Key; key != "" && strings.Contains(lines[at-1], key) {
			m.First, m.Last = at, at
		}
	}
	s.Marks = append(s.Marks, m)
}

// specPath returns the path of a spec in a manifest. A manifest has one spec, a list of
// specs, or both. If it has both, the single one is number 0.
func specPath(view fsm.View, ref policy.Ref, spec int) []string {
	p, _ := view.Policy(ref)
	single := p != nil && strings.Contains(p.Set.GetManifest(), `"spec":`)
	switch {
	case single && spec == 0:
		return []string{"spec"}
	case single:
		spec--
	}
	return []string{"specs", fmt.Sprint(spec)}
}

// PolicySource converts the text of a policy, with its marks.
func PolicySource(s *Source) *varvev1.PolicySource {
	out := &varvev1.PolicySource{Ref: s.Ref.PB(), Name: s.Ref.String(), Revision: uint64(s.Revision), Yaml: s.YAML}
	for _, m := range s.Marks {
		out.Marks = append(out.Marks, &varvev1.PolicyMark{First: uint32(m.First), Last: uint32(m.Last), Allows: m.Allows, Text: m.Text})
	}
	return out
}
