package policycmd

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/policies/manifests"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/verdict/finding"
)

// exitViolates is the exit code of a change that would violate an assertion. The code 1 lets a pull request pass.
const exitViolates = 5

// violation is a connection by which a change would violate an assertion.
type violation struct {
	Assertion   string `json:"assertion"`
	Statement   string `json:"statement"`
	Because     string `json:"because"`
	Environment string `json:"environment,omitempty"`
}

// assertionReport is what a change does to the assertions of all environments.
type assertionReport struct {
	count      int
	violations []violation
	edited     []string
	earlier    []string // the names of those that are violated before the change too
	gaps       []finding.Gap
}

// add checks the assertions of one environment.
func (a *assertionReport) add(change *manifests.Change, environment string) {
	found, err := change.CheckAssertions()
	if err != nil {
		a.addGap(finding.Gap{Kind: finding.NotTested, Name: "of the assertions", Detail: err.Error()})
	}
	a.count, a.edited = max(a.count, found.Count), appendNew(a.edited, found.Edited)
	for _, e := range found.Effects {
		name, statement := e.Ref.String(), fsm.AssertionText(e.Set)
		for i := range e.Added {
			a.addViolation(violation{name, statement, assertion.Describe(e.Set, &e.Added[i].Row), environment})
		}
		if len(e.Added) < len(e.Violations) {
			a.earlier = appendNew(a.earlier, []string{name})
		}
		switch {
		case e.BecomesUnchecked(): // else a new name would take a workload out of its assertions
			a.addViolation(violation{name, statement, "it no longer counts as kept: " + e.Unchecked[0].Reason, environment})
		case len(e.Unchecked) > 0:
			a.addGap(finding.Gap{Kind: finding.AssertionUnchecked, Subject: name, Detail: e.Unchecked[0].Reason})
		}
	}
}

func (a *assertionReport) addViolation(v violation) {
	if !slices.Contains(a.violations, v) {
		a.violations = append(a.violations, v)
	}
}

func (a *assertionReport) addGap(g finding.Gap) {
	if !slices.ContainsFunc(a.gaps, func(have finding.Gap) bool { return finding.Text(have) == finding.Text(g) }) {
		a.gaps = append(a.gaps, g)
	}
}

// sections returns the table of the violations, if there are any.
func (a *assertionReport) sections(maxRows int) []diffSection {
	if len(a.violations) == 0 {
		return nil
	}
	s := diffSection{title: "Violates assertions", header: []string{"ASSERTION", "STATEMENT", "BUT"}, opens: true}
	for _, v := range a.violations[:min(len(a.violations), maxRows)] {
		if v.Environment != "" {
			v.Because += ", in " + v.Environment
		}
		s.rows = append(s.rows, []string{v.Assertion, v.Statement, v.Because})
	}
	if more := len(a.violations) - maxRows; more > 0 {
		s.more = fmt.Sprintf("and %d more; -o wide lists all", more)
	}
	return []diffSection{s}
}

func (a *assertionReport) footer(maxNames int) (lines []string) {
	if a.count > 0 {
		lines = append(lines, "Checked "+human.Plural(a.count, "assertion")+".")
	}
	if a.edited != nil {
		lines = append(lines, "Changed assertions: "+phrase.List(a.edited, maxNames))
	}
	if a.earlier != nil {
		lines = append(lines, "Violated before the change too: "+phrase.List(a.earlier, maxNames))
	}
	for _, g := range a.gaps {
		lines = append(lines, finding.Text(g))
	}
	return lines
}

// exit returns the error that ends a command with a report.
func (a *assertionReport) exit(r finding.Report) error {
	if len(a.violations) > 0 {
		return &exit.Error{Code: exitViolates}
	}
	return report.Exit(r)
}
