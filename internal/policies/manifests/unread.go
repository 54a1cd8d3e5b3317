package manifests

import (
	"cmp"
	"slices"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

// unreadIn returns the gaps of both sources that may bring policies to the cluster of some roots.
func unreadIn(sources [2]*Source, roots []string) (all []policydiff.Unread) {
	managed := sources[0].tree.Managed && sources[1].tree.Managed
	for side, s := range sources {
		other := sources[1-side].keyed()
		for key, g := range s.keyed() {
			_, unchanged := other[key]
			switch {
			case g.Gap >= gitops.Aside, g.noPolicy:
			case g.Root != "" && !slices.Contains(roots, g.Root):
			case managed && g.Stray != "" && g.Target.Namespace == "": // such as a template, or the folder of a chart
			case g.Target.Rendered && unchanged:
			default:
				all = append(all, policydiff.Unread{Name: g.name(), Namespace: g.Target.Namespace, Release: g.Target.Release})
			}
		}
	}
	return all
}

// addUnread notes a policy of which rules are left out. placed says that its namespace depends on no variable.
func (s *Side) addUnread(o input.Object, placed bool) {
	part := policydiff.Unread{Name: gitops.NameOf(o)}
	if placed && !o.IsClusterWidePolicy() {
		part.Namespace = cmp.Or(o.Namespace, policy.DefaultName)
	}
	s.unread = append(s.unread, part)
}

// unreadOf returns the unread parts of both sides, sorted.
func unreadOf(sides [2]*Side) []policydiff.Unread {
	all := slices.Concat(sides[0].unread, sides[1].unread)
	slices.SortFunc(all, func(a, b policydiff.Unread) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Release, b.Release))
	})
	return slices.Compact(all)
}

func (g gap) name() string {
	if g.Target.Entry != "" {
		return g.Target.Entry + " in " + g.Subject
	}
	return g.Subject
}
