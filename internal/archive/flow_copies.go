package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
)

// copiesRoot is the folder of a state directory that has the [FlowCopies].
const copiesRoot = "flow-copies"

// CopiesConfig has the settings of [FlowCopies].
type CopiesConfig struct {
	StateDir string
	MaxAge   time.Duration
	Changed  flows.PolicyChanged
	// Others returns the other voters.
	Others func() []CopyHolder
	// IsMember reports whether a node is in the cluster, and so still has its own record.
	IsMember func(node string) bool
	// Limit returns how many bytes the copies may have, given how many they have now.
	Limit func(used int64) (int64, error)
}

// FlowCopies is a voter's copies of all nodes' summaries, in a cluster without an archive for flows (ADR 131). Within
// a day it skips no summary of a node, because a merge would hide that. It is safe for concurrent use.
type FlowCopies struct {
	*FlowFolder
	others func() []CopyHolder
	quota  *quota
	// writing lets one goroutine change a node's folder. Its length limits the summaries in memory.
	writing [4]sync.Mutex
}

var _ CopyHolder = (*FlowCopies)(nil)

// CopiesIn returns the copies in a state directory, for reading.
func CopiesIn(stateDir string) *FlowFolder {
	a := &Archive{location: stateDir, root: copiesRoot, store: folder{dir: stateDir, root: copiesRoot}}
	return &FlowFolder{objects: a, log: a, now: time.Now, ends: map[string]flowEnds{}}
}

// AreCopies reports whether a store has the voters' copies, and is no archive.
func AreCopies(store FlowStore) bool {
	switch s := store.(type) {
	case *VoterFlows:
		return true
	case *FlowFolder:
		return s.objects.root == copiesRoot
	}
	return false
}

// OpenCopies returns the copies of a voter. It does not touch the disk.
func OpenCopies(cfg CopiesConfig) *FlowCopies {
	c := &FlowCopies{FlowFolder: CopiesIn(cfg.StateDir), others: cfg.Others}
	c.MaxAge, c.Changed = cfg.MaxAge, cfg.Changed
	c.Admit = func() error { return nil }
	c.quota = &quota{
		folder:   folder{dir: cfg.StateDir, root: copiesRoot},
		limit:    cfg.Limit,
		isMember: cfg.IsMember,
		now:      func() time.Time { return c.now() },
	}
	c.objects.store = c.quota
	return c
}

func (c *FlowCopies) lock(node string) (unlock func()) {
	mu := &c.writing[log.Checksum([]byte(node))%uint32(len(c.writing))]
	mu.Lock()
	return mu.Unlock
}

// AddAfter implements [CopyHolder]. It first fetches the summaries of the last day that this voter has missed.
func (c *FlowCopies) AddAfter(ctx context.Context, node string, afterNS int64, summary []byte) (FlowSpan, error) {
	have, err := c.Add(ctx, node, nil)
	if err == nil && have.ToNS < afterNS && len(summary) > 0 {
		_ = c.fetchNode(ctx, c.others(), node, afterNS) // if this fails, the node sends them again, or the next call tries
		have, err = c.Add(ctx, node, nil)
	}
	if err != nil || have.ToNS < afterNS {
		return have, err
	}
	defer c.lock(node)()
	return c.Add(ctx, node, summary)
}

// Fetch gets what other voters have and this one lacks, first of the nodes that have left. all says that each voter has answered.
func (c *FlowCopies) Fetch(ctx context.Context) (all bool, err error) {
	others := c.others()
	if len(others) == 0 {
		return true, nil
	}
	lists, err := askHolders(ctx, others, func(ctx context.Context, h CopyHolder) ([]string, error) { return h.Nodes(ctx) })
	var answering []CopyHolder
	members := map[string]bool{}
	for i, nodes := range lists {
		answering = append(answering, others[i])
		for _, node := range nodes {
			members[node] = c.quota.isMember(node)
		}
	}
	for _, member := range []bool{false, true} {
		for _, node := range slices.Sorted(maps.Keys(members)) {
			if members[node] != member || ctx.Err() != nil {
				continue
			}
			if failed := c.fetchNode(ctx, answering, node, 0); failed != nil {
				err = fmt.Errorf("flows of node %s: %w", node, failed)
			}
		}
	}
	return len(answering) == len(others), err
}

// fetchNode gets the days of a node that end at sinceNS or later, the newest first.
func (c *FlowCopies) fetchNode(ctx context.Context, from []CopyHolder, node string, sinceNS int64) error {
	days, err := bestDays(ctx, from, node)
	if err != nil {
		return err
	}
	defer c.lock(node)()
	used, unused, err := listFlows(ctx, c, node)
	if err != nil {
		return err
	}
	for _, theirs := range slices.Backward(days) {
		number := theirs[0].in(day)
		ofDay := func(all []flowObject) []flowObject {
			return slices.DeleteFunc(slices.Clone(all), func(o flowObject) bool { return o.in(day) != number })
		}
		oldestNS := max(c.now().Add(-c.MaxAge).UnixNano(), c.quota.deletedUpTo(node))
		theirs = slices.DeleteFunc(theirs, func(o flowObject) bool { return o.ToNS <= oldestNS })
		if spanOf(theirs).ToNS >= sinceNS && hasMore(theirs, ofDay(used)) {
			err = errors.Join(err, c.replace(ctx, from, node, theirs, ofDay(used), ofDay(unused)))
		}
	}
	return err
}

// replace puts another voter's objects of a day in the place of the own ones for that time.
func (c *FlowCopies) replace(ctx context.Context, from []CopyHolder, node string, theirs, used, unused []flowObject) error {
	for _, o := range theirs {
		if slices.Contains(used, o) {
			continue
		}
		data, err := getCopy(ctx, from, node, o.name())
		if err != nil {
			return err
		}
		if err := c.objects.put(ctx, node+"/"+o.name(), data); err != nil {
			return err
		}
	}
	for _, o := range slices.Concat(unused, used) {
		if o.ToNS <= theirs[0].FromNS || slices.Contains(theirs, o) {
			continue
		}
		if err := c.objects.remove(ctx, node+"/"+o.name()); err != nil {
			return err
		}
	}
	return nil
}

// Sweep deletes old copies, and merges small ones.
func (c *FlowCopies) Sweep(ctx context.Context) error {
	nodes, err := c.Nodes(ctx)
	for _, node := range nodes {
		unlock := c.lock(node)
		if failed := c.sweepNode(ctx, node); failed != nil {
			err = failed
		}
		c.quota.removeLeftovers(node)
		unlock()
	}
	return err
}

// Trim deletes copies if they are above their limit, which falls when others fill the disk.
func (c *FlowCopies) Trim(ctx context.Context) error { return c.quota.reserve(ctx, 0) }
