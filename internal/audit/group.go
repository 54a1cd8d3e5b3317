package audit

import (
	"context"

	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
)

// endOfGroup goes from a revision towards a limit, and returns the last one that belongs to the same atomic group.
func (a *Auditor) endOfGroup(ctx context.Context, revision, limit log.Revision) (log.Revision, error) {
	if revision <= a.Past.Oldest() || revision > a.Past.Newest() {
		return revision, nil
	}
	// Most groups are small, and a read of several records costs little more than that of one.
	for step := log.Revision(1); revision != limit; step *= spanGrowth {
		first, last := revision, min(revision+step, limit)
		if limit < revision {
			first, last = revision-min(step, revision-limit), revision
		}
		var groups []restore.Group
		err := a.Past.Read(ctx, first, last, func(r log.Record) error {
			groups = append(groups, restore.GroupOf(&r))
			return nil
		})
		if err != nil {
			return revision, err
		}
		for own := groups[revision-first]; revision != limit; {
			next := revision + 1
			if limit < revision {
				next = revision - 1
			}
			if next < first || next > last {
				break
			}
			if !own.Same(groups[next-first]) {
				return revision, nil
			}
			revision = next
		}
	}
	return revision, nil
}

// betweenGroups returns the newest revision up to a given one after which no group or listing goes on.
func (a *Auditor) betweenGroups(ctx context.Context, at log.Revision) (log.Revision, error) {
	at, err := a.beforeListing(ctx, at)
	if err != nil {
		return 0, err
	}
	first, err := a.endOfGroup(ctx, at+1, a.Past.Oldest()+1)
	return first - 1, err
}
