package policycmd

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/policies/manifests"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/verdict/finding"
)

// maxEnvironments is how many environments that change are compared.
const maxEnvironments = 32

type compareFunc = func([2]*manifests.Side) (*diffReport, error)

// compareAll returns the report of the first environment that changes, with those of the others.
func compareAll(sources [2]*manifests.Source, compare compareFunc) (first *diffReport, _ error) {
	environments, alternatives := manifests.Environments(sources)
	for i, e := range environments {
		if i >= maxEnvironments {
			first.change.Gaps = append(first.change.Gaps,
				policydiff.CoverageGap(e.Name, fmt.Sprintf("over the limit of %d environments change; name its folder", maxEnvironments)))
			continue
		}
		reports, err := compareReadings(e, compare)
		if err != nil {
			return nil, err
		}
		for n, r := range reports {
			cmp.Or(first, r).assertions.add(r.change, e.Name)
			if first == nil {
				first, r.invalid = r, manifests.NewlyInvalid(sources)
				continue
			}
			first.change.Warnings = appendNew(first.change.Warnings, r.change.Warnings)
			first.takeUndecided(r)
			if n == 0 || len(r.Changes) > 0 {
				first.addOther(r)
			}
		}
	}
	if first.hasRow([]policydiff.ChangeKind{policydiff.Opened}) {
		return first, nil
	}
	return first, first.addAlternatives(alternatives, compare)
}

// compareReadings returns a report for each reading. Each row is in one of them, under the conditions that it needs.
func compareReadings(e manifests.Environment, compare compareFunc) (reports []*diffReport, _ error) {
	having := map[string][]manifests.Reading{} // by the key of a row
	for _, reading := range e.Readings {
		r, err := compare(reading.Sides)
		if err != nil {
			return nil, err
		}
		r.environment = e.Name
		reports = append(reports, r)
		if len(e.Readings) == 1 {
			return reports, nil
		}
		for _, c := range r.Changes {
			having[r.keyOf(c)] = append(having[r.keyOf(c)], reading)
		}
	}
	for _, r := range reports {
		var own []policydiff.Change
		for _, c := range r.Changes {
			readings := having[r.keyOf(c)]
			delete(having, r.keyOf(c))
			switch {
			case len(readings) >= len(e.Readings):
				own = append(own, c)
			case readings != nil:
				own = append(own, c.Under(commonConditions(readings)))
			}
		}
		r.Changes = own
		// The lines about protocols without ports have no condition, so they keep what holds in each reading.
		for _, other := range reports {
			r.PortlessOpened = intersect(r.PortlessOpened, other.PortlessOpened)
			r.PortlessClosed = intersect(r.PortlessClosed, other.PortlessClosed)
		}
	}
	return reports, nil
}

// commonConditions returns the conditions that all readings have, or else those of the first.
func commonConditions(readings []manifests.Reading) []string {
	common := readings[0].If
	for _, r := range readings {
		common = intersect(common, r.If)
	}
	if len(common) == 0 {
		return readings[0].If
	}
	return common
}

func intersect(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(text string) bool { return !slices.Contains(b, text) })
}

// addAlternatives adds what changes if the roots are arranged otherwise. If the report has rows, it adds only what opens.
func (r *diffReport) addAlternatives(alternatives iter.Seq[manifests.Environment], compare compareFunc) error {
	listed := map[string]bool{}
	for _, one := range r.all() {
		for _, c := range one.Changes {
			listed[one.effectOf(c)] = true
		}
	}
	onlyOpening, count := len(listed) > 0, 0
	for e := range alternatives {
		reading := e.Readings[0]
		count++
		if count > maxEnvironments {
			const text = "not compared for the case that %s, since over %d such cases change; name the folder of one cluster"
			r.change.Gaps = append(r.change.Gaps, policydiff.CoverageGap(e.Name, fmt.Sprintf(text, reading.If[0], maxEnvironments)))
			break
		}
		other, err := compare(reading.Sides)
		if err != nil {
			return err
		}
		var own []policydiff.Change
		for _, c := range other.Changes {
			key := other.effectOf(c)
			if !listed[key] && (!onlyOpening || slices.Contains(openingKinds, c.Kind)) {
				own = append(own, c.Under(reading.If))
			}
			listed[key] = true
		}
		r.takeUndecided(other)
		if own != nil {
			other.Result = &policydiff.Result{Peers: other.Peers, Changes: own}
			other.environment = e.Name
			r.addOther(other)
		}
	}
	return nil
}

// keyOf is equal for the rows of two reports that read the same.
func (r *diffReport) keyOf(c policydiff.Change) string {
	from, to := r.Describe(c.From, math.MaxInt), r.Server(c, math.MaxInt)
	return strings.Join([]string{string(c.Kind), from, to, c.PortsText(), c.Before, c.After, c.If}, "\n")
}

// effectOf is equal for rows that differ only in their conditions.
func (r *diffReport) effectOf(c policydiff.Change) string {
	c = c.Under(nil)
	c.If = ""
	return r.keyOf(c)
}

func (r *diffReport) takeUndecided(other *diffReport) {
	have := map[string]bool{}
	for _, f := range r.undecided() {
		have[finding.Text(f)] = true
	}
	isKnown := func(g finding.Gap) bool { return have[finding.Text(g)] }
	r.change.Gaps = append(r.change.Gaps, slices.DeleteFunc(other.undecided(), isKnown)...)
	other.change.Gaps, other.Gaps = nil, nil
}

func (r *diffReport) addOther(other *diffReport) {
	r.others = append(r.others, other)
	r.notAlone, other.notAlone = true, true
}

// hasRow reports whether an environment has a row of one of some kinds.
func (r *diffReport) hasRow(kinds []policydiff.ChangeKind) bool {
	return slices.ContainsFunc(r.all(), func(one *diffReport) bool {
		return slices.ContainsFunc(one.Changes, func(c policydiff.Change) bool { return slices.Contains(kinds, c.Kind) })
	})
}

func appendNew(list, more []string) []string {
	have := map[string]bool{}
	for _, text := range list {
		have[text] = true
	}
	return append(list, slices.DeleteFunc(more, func(text string) bool { return have[text] })...)
}

// all returns the reports of all environments.
func (r *diffReport) all() []*diffReport { return append([]*diffReport{r}, r.others...) }

// diffSections returns the tables. If there are several environments, a column says in which of them a row holds.
func diffSections(out *output.Printer, r *diffReport, limits diffLimits) (sections []diffSection) {
	for _, one := range r.all() {
		for _, s := range ownSections(out, one, limits) {
			if s.cautions == nil { // it has no changes
				sections = append(sections, s)
				continue
			}
			if one.environment != "" {
				s.header = append(slices.Clone(s.header), "IN")
			}
			i := slices.IndexFunc(sections, func(have diffSection) bool { return have.title == s.title && slices.Equal(have.header, s.header) })
			if i < 0 {
				i, sections = len(sections), append(sections, diffSection{title: s.title, header: s.header, opens: s.opens})
			}
			sections[i].join(s, one.environment)
		}
	}
	for i := range sections {
		sections[i].addCautions()
	}
	return append(r.assertions.sections(limits.openingRows), sections...)
}

// join adds the rows of another environment, or of another reading.
func (s *diffSection) join(other diffSection, environment string) {
	if environment == "" {
		s.rows = append(s.rows, other.rows...)
		s.cautions = append(s.cautions, other.cautions...)
		s.more = strings.TrimSpace(s.more + " " + other.more)
		return
	}
	last, known := len(s.header)-1, map[string][]string{}
	for i, row := range s.rows {
		known[strings.Join(row[:last], "\n")+s.cautions[i]] = row
	}
	for i, row := range other.rows {
		if same := known[strings.Join(row, "\n")+other.cautions[i]]; same != nil {
			same[last] += "; " + environment
		} else {
			s.rows = append(s.rows, append(row, environment))
			s.cautions = append(s.cautions, other.cautions[i])
		}
	}
	if other.more != "" {
		s.more = strings.TrimSpace(s.more + " In " + environment + ": " + other.more + ".")
	}
}
