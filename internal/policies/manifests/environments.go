package manifests

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/phrase"
)

// Environment is a set of roots that are taken for one cluster.
type Environment struct {
	// Name lists the roots that set it apart. It is empty if the sources have only one environment.
	Name string
	// Readings has one reading, or one for each choice among copies that differ.
	Readings []Reading
}

// Reading is what a cluster has before and after a change, if some conditions hold.
type Reading struct {
	If    []string
	Sides [2]*Side
}

// Environments returns the environments that change, or else one. Its first reading has all gaps and all warnings.
// alternatives yields the other arrangements of roots that may be true and that change, each with one reading and its condition.
func Environments(sources [2]*Source) (changed []Environment, alternatives iter.Seq[Environment]) {
	strays := dropStrayPolicies(sources)
	l := newLayout(sources)
	l.incomplete = strays != nil
	groups := l.groups(likelyApart)
	for _, group := range groups {
		if l.changes(group) {
			changed = append(changed, Environment{Name: l.name(group, likelyApart), Readings: readings(l.sides(group))})
		}
	}
	if changed == nil {
		changed = []Environment{{Name: l.name(groups[0], likelyApart), Readings: []Reading{{Sides: l.sides(groups[0])}}}}
	}
	first := changed[0].Readings[0].Sides[policydiff.New]
	undecided, warnings := compareGaps(sources)
	for _, text := range undecided {
		first.opaque[text] = text
	}
	first.warnings = slices.Concat(first.warnings, first.twice, warnings, strays, sources[0].notes, sources[1].notes)
	return changed, l.alternatives(groups)
}

// sides returns the objects of some units. Of two copies, that of the earlier unit is in force.
func (l *layout) sides(group []*unit) (sides [2]*Side) {
	var roots []string
	for _, u := range slices.Backward(group) {
		roots = append(roots, u.roots...)
	}
	mayHavePolicies := func(g gap) bool { return g.Gap != gitops.Unlisted && g.Gap != gitops.Setting }
	for i, source := range l.sources {
		sides[i] = newSide(source.options)
		sides[i].incomplete = l.incomplete || slices.ContainsFunc(source.gaps, mayHavePolicies)
		for _, root := range roots {
			sides[i].merge(source.sides[root])
		}
	}
	sides[policydiff.New].unread = append(sides[policydiff.New].unread, unreadIn(l.sources, roots)...)
	return sides
}

func (l *layout) changes(group []*unit) bool {
	if !slices.ContainsFunc(group, func(u *unit) bool { return u.changed }) {
		return false
	}
	sides := l.sides(group)
	return !sides[0].equals(sides[1])
}

// name lists the roots of a group whose distance to some other unit reaches the limit.
func (l *layout) name(group []*unit, limit distance) string {
	return rootsOf(slices.DeleteFunc(slices.Clone(group), func(u *unit) bool { return !u.hasRival(limit) }))
}

func rootsOf(units []*unit) string {
	var roots []string
	for _, u := range units {
		roots = append(roots, u.roots...)
	}
	return phrase.List(roots, 3)
}

// groups returns sets of units that cover them all. No two units of a set are as far apart as the limit.
func (l *layout) groups(limit distance) (groups [][]*unit) {
	covered := map[*unit]bool{}
	for _, u := range l.units {
		if covered[u] || !u.hasRival(limit) {
			continue
		}
		group := l.fill([]*unit{u}, limit, covered)
		for _, member := range group {
			covered[member] = true
		}
		groups = append(groups, group)
	}
	if groups == nil {
		return [][]*unit{l.units}
	}
	return groups
}

// fill adds to a group each unit that is nearer than the limit to all members. Those whose folders are named like that of
// the first member come first, so that apps/prod gets policies/prod. Then come those that are not covered.
func (l *layout) fill(group []*unit, limit distance, covered map[*unit]bool) []*unit {
	rank := map[*unit]int{}
	for _, u := range l.units {
		rank[u] = -2 * u.likeness(group[0])
		if covered[u] {
			rank[u]++
		}
	}
	group = slices.Clone(group)
	barred := map[*unit]bool{}
	bar := func(member *unit) {
		barred[member] = true
		for other, d := range member.distances {
			barred[other] = barred[other] || d >= limit
		}
	}
	for _, member := range group {
		bar(member)
	}
	for _, u := range slices.SortedStableFunc(slices.Values(l.units), func(a, b *unit) int { return cmp.Compare(rank[a], rank[b]) }) {
		if !barred[u] {
			group = append(group, u)
			bar(u)
		}
	}
	return group
}

// alternatives yields the arrangements that differ from the likely groups: with more units, with fewer, and in other pairs.
func (l *layout) alternatives(likely [][]*unit) iter.Seq[Environment] {
	return func(yield func(Environment) bool) {
		more := true
		try := func(group []*unit, name string, others []*unit, where string) {
			if !more || len(others) == 0 || !l.changes(group) {
				return
			}
			verb := " is in "
			if len(others) > 1 || len(others[0].roots) > 1 {
				verb = " are in "
			}
			reading := Reading{If: []string{rootsOf(others) + verb + where}, Sides: l.sides(group)}
			more = yield(Environment{Name: name, Readings: []Reading{reading}})
		}
		for _, group := range likely {
			joined := l.fill(group, apart, nil)
			try(joined, l.name(group, likelyApart), joined[len(group):], "the same cluster")
		}
		for _, group := range l.groups(likelyTogether) {
			others := slices.DeleteFunc(slices.Clone(l.units), func(u *unit) bool {
				return !slices.ContainsFunc(group, func(member *unit) bool { return member.distances[u] == likelyTogether })
			})
			try(group, l.name(group, likelyTogether), others, "another cluster")
		}
		for _, u := range l.units {
			for _, other := range l.otherPartners(u, likely) {
				try(l.fill([]*unit{u, other}, likelyApart, nil), rootsOf([]*unit{u}), []*unit{other}, "the same cluster")
			}
		}
	}
}

// otherPartners returns the units that are in no group with a changed unit, although they fit it as well as those that are.
func (l *layout) otherPartners(u *unit, groups [][]*unit) (others []*unit) {
	if !u.changed {
		return nil
	}
	partners := map[*unit]bool{}
	for _, group := range groups {
		if slices.Contains(group, u) {
			for _, member := range group {
				partners[member] = true
			}
		}
	}
	for _, other := range l.units {
		if partners[other] || u.distances[other] >= likelyApart {
			continue
		}
		fits := true
		for rival, d := range other.distances {
			if d >= likelyApart && partners[rival] && rival.likeness(u) > other.likeness(u) {
				fits = false
			}
		}
		if fits {
			others = append(others, other)
		}
	}
	return others
}

func (s *Side) equals(other *Side) bool {
	return maps.EqualFunc(s.places, other.places, sameCopies) && maps.Equal(s.opaque, other.opaque)
}

// dropStrayPolicies takes out the unchanged policies that Flux and Argo CD do not deploy, and returns a warning. An
// example that allows everything must not hide a change.
func dropStrayPolicies(sources [2]*Source) []string {
	if !sources[0].tree.Managed || !sources[1].tree.Managed {
		return nil
	}
	var roots []string
	for _, root := range sources[1].roots {
		before, after := sources[0].sides[root], sources[1].sides[root]
		alwaysStray := before != nil && before.stray && after.stray
		if !alwaysStray || len(after.policies) == 0 || !before.equals(after) {
			continue
		}
		for ref := range after.policies {
			delete(before.places, ref.String())
			delete(after.places, ref.String())
		}
		roots, before.policies, after.policies = append(roots, root), nil, nil
	}
	if roots == nil {
		return nil
	}
	return []string{"the unchanged policies in " + phrase.List(roots, 3) + " are left out, since no object of Flux or Argo CD deploys them"}
}
