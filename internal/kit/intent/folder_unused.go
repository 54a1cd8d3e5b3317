package intent

import (
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

// unusedMark begins the comment above a rule that is offered for removal.
const unusedMark = "# UNUSED: "

// UnusedRule is a rule of a policy in force that has admitted nothing for some time.
type UnusedRule struct {
	Policy policy.Ref
	Rule   policy.Rule
	// Because ends the comment. It must be one line.
	Because string
}

// MarkUnused puts a comment above each of some rules, if the folder has it unchanged. It removes the earlier such comments from
// the files of the namespaces that the Plan is for.
func (f *Folder) MarkUnused(unused []UnusedRule) error {
	for _, x := range f.files {
		isInScope := func(w *written) bool { return f.plan.in.Namespace == "" || f.plan.in.Namespace == w.Ref.Namespace }
		if !slices.ContainsFunc(x.policies, isInScope) {
			continue
		}
		lines, marks := x.lines(), map[int]string{}
		for _, u := range unused {
			if line, found := x.lineOf(u); found && strings.HasPrefix(strings.TrimSpace(lines[line]), "-") {
				marks[line] = x.inItsStyle(indent(unusedMark+u.Because+"; delete this rule?\n", depth(lines[line])))
			} else if found {
				f.Warnings = append(f.Warnings, fmt.Sprintf("%s:%d: a rule is unused: %s", x.Path, line+1, u.Because))
			}
		}
		if len(marks) == 0 && !strings.Contains(x.Text, unusedMark) {
			continue
		}
		var text strings.Builder
		for i, line := range lines {
			if !strings.HasPrefix(strings.TrimSpace(line), unusedMark) {
				text.WriteString(marks[i] + line)
			}
		}
		x.Unused = len(marks)
		if err := x.setText(text.String()); err != nil {
			return err
		}
	}
	return nil
}

// lineOf returns the index of the line at which the file has a rule.
func (f *file) lineOf(u UnusedRule) (int, bool) {
	w := f.find(u.Policy)
	if w == nil || len(w.Specs) != 1 {
		return 0, false
	}
	i := slices.IndexFunc(w.Specs[0].Rules, func(r policy.Rule) bool { return ruleText(r) == ruleText(u.Rule) })
	list := input.Field(input.Field(w.node, "spec"), u.Rule.Section.String())
	if i < 0 || list == nil || w.Specs[0].Rules[i].Index >= len(list.Content) {
		return 0, false
	}
	return list.Content[w.Specs[0].Rules[i].Index].Line - 1, true
}
