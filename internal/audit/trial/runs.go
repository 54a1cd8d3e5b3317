package trial

import (
	"context"
	"slices"

	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
)

// A run is one Change that stands for successive edits of a policy, none of which changes the outcome of a question. It
// has the place and the revision of its newest edit. So a trial costs the same for ten such edits and for ten thousand.

// JoinRuns returns changes, the newest first, with runs in the place of their edits. Two versions of a policy must have
// the same essence only if they give the same outcome. The argument of essence is nil for a policy that does not exist.
func JoinRuns(changes []*Change, essence func(*policy.Policy) string) (joined []*Change) {
	type run struct {
		index   int // in joined
		edits   []*Change
		essence string
	}
	var runs []*run
	open := map[policy.Ref]*run{}
	for _, c := range changes {
		if c.Policy == nil {
			joined = append(joined, c)
			continue
		}
		ref, after := c.Policy.Ref, essence(c.Policy.After)
		c.Harmless = after == essence(c.Policy.Before)
		switch r := open[ref]; {
		case !c.Harmless || c.Policy.After == nil || c.Policy.Before == nil:
			delete(open, ref)
			joined = append(joined, c)
		case r != nil && r.essence == after:
			r.edits = append(r.edits, c)
		default:
			open[ref] = &run{len(joined), []*Change{c}, after}
			runs, joined = append(runs, open[ref]), append(joined, c)
		}
	}
	for _, r := range runs {
		joined[r.index] = runOf(r.edits)
	}
	return joined
}

// runOf joins edits, the newest first.
func runOf(edits []*Change) *Change {
	if len(edits) == 1 {
		return edits[0]
	}
	run := *edits[0]
	run.edits = edits
	run.Objects = []restore.Change{{From: run.Objects[0].From, To: edits[len(edits)-1].Objects[0].To}}
	run.OfRestore = slices.ContainsFunc(edits, func(c *Change) bool { return c.OfRestore })
	return &run
}

func (c *Change) isRun() bool { return c.edits != nil }

// Revisions returns those of some changes, and of all edits in their runs, sorted.
func Revisions(changes []*Change) (all []log.Revision) {
	for _, c := range changes {
		all = append(append(all, c.Revision), Revisions(c.edits)...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// maxSplits limits the causes that the splitting of runs may add.
const maxSplits = 6

// Causes is [Fewest] for changes that may have runs. It splits the runs that are needed, since an edit may matter once
// another one is undone. It replaces these runs by their parts in both lists; undone is a part of all.
func Causes(ctx context.Context, undone, all *[]*Change, helps func([]*Change) bool) []*Change {
	first := fewestHarmful(ctx, *undone, helps)
	causes := first
	for slices.ContainsFunc(causes, (*Change).isRun) && len(causes) <= len(first)+maxSplits {
		for _, run := range causes {
			if half := len(run.edits) / 2; half > 0 {
				parts := []*Change{runOf(run.edits[:half]), runOf(run.edits[half:])}
				*undone, *all = replace(*undone, run, parts), replace(*all, run, parts)
			}
		}
		causes = fewestHarmful(ctx, *undone, helps)
	}
	// If many edits are needed, they have only overwritten the field that a cause has changed.
	harmful := withoutHarmless(causes)
	if len(causes) > len(first)+maxSplits && len(harmful) > 0 {
		return harmful
	}
	return causes
}

// fewestHarmful is [Fewest], but first tries without any harmless edit.
func fewestHarmful(ctx context.Context, all []*Change, helps func([]*Change) bool) []*Change {
	harmful := withoutHarmless(all)
	if len(harmful) > 0 && len(harmful) < len(all) && helps(harmful) {
		all = harmful
	}
	return Fewest(ctx, all, helps)
}

func withoutHarmless(changes []*Change) []*Change {
	return slices.DeleteFunc(slices.Clone(changes), func(c *Change) bool { return c.Harmless })
}

// replace returns changes, the newest first, with the parts of a run in its place.
func replace(changes []*Change, run *Change, parts []*Change) []*Change {
	out := slices.DeleteFunc(slices.Concat(changes, parts), func(c *Change) bool { return c == run })
	slices.SortStableFunc(out, func(a, b *Change) int { return int(b.Revision) - int(a.Revision) })
	return out
}
