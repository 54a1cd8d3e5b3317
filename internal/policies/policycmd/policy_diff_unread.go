package policycmd

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/policies/policydiff"
)

// cautionNames is how many unread parts a row names, unless lists have no limit.
const cautionNames = 2

// caution names the unread parts that may reverse a row, or returns "".
func (r *diffReport) caution(c policydiff.Change, limits diffLimits) string {
	names, best := r.MayReverse(c, r.change.Unread)
	if names == nil {
		return ""
	}
	shown := min(best, cautionNames)
	if limits.names == math.MaxInt {
		shown = len(names)
	}
	text := "may be reversed by " + strings.Join(names[:shown], ", ")
	if shown < len(names) {
		text += fmt.Sprintf(" (+%d)", len(names)-shown)
	}
	return text
}

// unread returns the names of the unread parts of all environments.
func (r *diffReport) unread() (names []string) {
	for _, one := range r.all() {
		for _, part := range one.change.Unread {
			names = append(names, part.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// unreadLines says once what holds for all rows.
func (r *diffReport) unreadLines() []string {
	names := r.unread()
	if names == nil || !r.hasRow(policydiff.Kinds) {
		return nil
	}
	const text = "Not read: %s. Such a part may also have cluster-wide policies, or objects for other namespaces, which could reverse any row."
	return []string{fmt.Sprintf(text, human.Plural(len(names), "part"))}
}

// addCautions adds the column for the cautions, if a row has one.
func (s *diffSection) addCautions() {
	if !slices.ContainsFunc(s.cautions, func(text string) bool { return text != "" }) {
		return
	}
	s.header = append(slices.Clone(s.header), "CAUTION")
	for i, text := range s.cautions {
		s.rows[i] = append(s.rows[i], human.OrDash(text))
	}
}
