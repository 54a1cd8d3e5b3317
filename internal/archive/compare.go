package archive

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sort"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// branchFor returns the branch to which a log belongs. It may be one that the archive does not have yet. The error
// wraps [ErrRefused] if the archive has a newer or another log.
func (w *Writer) branchFor(ctx context.Context, c *catalogue, view fsm.View) (*branch, error) {
	own := rankOf(view)
	refuse := func(format string, args ...any) (*branch, error) {
		return nil, fmt.Errorf("%s %w: %s", w.Archive, ErrRefused, fmt.Sprintf(format, args...))
	}
	switch {
	case c.tip == nil:
		return w.begin(c, branch{rank: own, first: w.Past.Oldest() + 1}), nil
	case c.tip.epoch > own.epoch:
		return refuse("it has epoch %d, and this node is in epoch %d; the cluster went on without this node, so let it join again",
			c.tip.epoch, own.epoch)
	case c.tip.compare(own) > 0:
		return refuse("the cluster was restored from a backup without this node, so let it join again")
	}
	common, err := w.common(ctx, c, view)
	switch {
	case err != nil:
		return nil, err
	case c.tip.rank == own && common >= min(c.tip.last(), view.Revision()):
		return c.tip, nil
	case c.tip.rank == own && common > 0:
		return refuse("it has other events after revision %d, as when a node starts from an old backup; "+
			"start with an empty --state-dir to continue the archive, or give another --archive", common)
	case common > 0:
		return w.begin(c, branch{rank: own, first: max(common, w.Past.Oldest()) + 1, parent: c.tip.id}), nil
	}
	if anew, err := w.beganAnew(ctx, c); err != nil {
		return nil, err
	} else if anew {
		return w.begin(c, branch{rank: own, first: 1}), nil
	}
	return refuse("it has the log of another cluster; give each cluster its own --archive")
}

// Continues reports whether the archive's newest branch has this node's log, in an epoch or a later one. The node then
// takes the archive from nobody. In doubt it returns false. Call it only before Run.
func (w *Writer) Continues(ctx context.Context, epoch uint64) bool {
	c, err := w.Archive.list(ctx, fmt.Sprintf(epochFormat, epoch))
	if err != nil || c.tip == nil || c.tip.epoch < epoch {
		return false
	}
	b, err := w.branchFor(ctx, c, w.View())
	return err == nil && b == c.tip
}

// TakesOverForAnother reports whether the node would be the first to write an epoch that another node has begun.
func (w *Writer) TakesOverForAnother(ctx context.Context) (bool, error) {
	view := w.View()
	if view.Recovery().Epoch == 0 {
		return false, nil
	}
	if r, err := w.Past.Record(ctx, view.Recovery().Revision); err == nil { // without the record, it may have been any node
		if e, err := log.Unmarshal(r.Event); err == nil && e.GetClusterRecovered().GetNode() == w.Node {
			return false, nil
		}
	}
	c, err := w.Archive.list(ctx, fmt.Sprintf(epochFormat, view.Recovery().Epoch))
	return err == nil && (c.tip == nil || c.tip.compare(rankOf(view)) < 0), err
}

// begin returns a new branch. After a failed attempt it returns the same one, with the objects that it has.
func (w *Writer) begin(c *catalogue, b branch) *branch {
	last := w.begun
	sameStart := last != nil && last.first == b.first && last.parent == b.parent
	if sameStart && last.rank == b.rank {
		b.id = last.id
	} else {
		b.id = rand.Uint64() | 1
	}
	w.begun = &b
	if listed := c.branches[b.name()]; listed != nil {
		return listed
	}
	return &b
}

// common returns the newest revision up to which the log of the archive's tip is the node's own, or 0.
func (w *Writer) common(ctx context.Context, c *catalogue, view fsm.View) (common log.Revision, err error) {
	oldest, head := w.Past.Oldest(), view.Revision()
	pieces := c.pieces()
	if last := pieces[len(pieces)-1]; last.last < oldest {
		if own, err := w.signedByOwnNode(ctx, c.tip.needed(), view); !own {
			return 0, err
		}
		return last.last, nil
	}
	// The names usually tell.
	for _, p := range slices.Backward(pieces) {
		if p.last != p.until || p.last < oldest || p.last > head {
			continue
		}
		chain, err := w.chainAt(ctx, p.last)
		if err != nil {
			return 0, err
		}
		if short(chain) == p.chain {
			common = p.last
			break
		}
	}
	if common == min(c.tip.last(), head) {
		return common, nil
	}
	errFound := errors.New("the logs differ in this object")
	err = c.each(ctx, max(common+1, oldest), func(got *content, start int) (err error) {
		records := got.records[start:]
		same := sort.Search(len(records), func(i int) bool {
			if records[i].Revision > head {
				return true
			}
			chain, failed := w.chainAt(ctx, records[i].Revision)
			err = errors.Join(err, failed)
			return chain != records[i].Chain
		})
		if same > 0 {
			common = records[same-1].Revision
		}
		if err == nil && same < len(records) {
			return errFound
		}
		return err
	})
	if errors.Is(err, errFound) {
		err = nil
	}
	return common, err
}

// chainAt returns the log's chain value at a revision, also if only a checkpoint has it.
func (w *Writer) chainAt(ctx context.Context, revision log.Revision) (log.Hash, error) {
	chain, err := w.Past.ChainAt(ctx, revision)
	if errors.Is(err, log.ErrCompacted) || errors.Is(err, log.ErrCorrupt) {
		var view fsm.View
		view, err = w.Past.ViewOnce(ctx, revision)
		if err == nil {
			chain = view.Chain()
		}
	}
	return chain, err
}

// signedByOwnNode reports whether a node of the cluster has signed the newest head in some objects. That identifies
// an archive whose records the node no longer has.
func (w *Writer) signedByOwnNode(ctx context.Context, objects []object, view fsm.View) (bool, error) {
	head, err := newestHead(ctx, w.Archive, objects)
	if head == nil {
		return false, err
	}
	n, ok := view.Node(head.Node)
	return ok && slices.ContainsFunc(n.Keys, func(k fsm.NodeKey) bool { return k.Key == head.Key }), nil
}

// newestHead returns the newest signed head in those of some objects that are intact, or nil.
func newestHead(ctx context.Context, a *Archive, objects []object) (*witness.Head, error) {
	for _, o := range slices.Backward(objects) {
		got, err := a.fetchRecords(ctx, o)
		if errors.Is(err, log.ErrCorrupt) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if head, err := witness.Parse(got.Head); err == nil {
			return head, nil
		}
	}
	return nil, nil
}

// beganAnew reports whether the cluster of the archive has lost its log, and has begun this one in a later epoch.
func (w *Writer) beganAnew(ctx context.Context, c *catalogue) (bool, error) {
	if w.Past.Log.First() > 1 {
		return false, nil
	}
	r, err := w.Past.Record(ctx, 1)
	if err != nil {
		return false, err
	}
	e, err := log.Unmarshal(r.Event)
	if err != nil || e.GetClusterRecovered().GetEpoch() <= c.tip.epoch {
		return false, err
	}
	pieces := c.pieces()
	if len(pieces) == 0 {
		return false, errors.Join(c.damage(0)...)
	}
	got, err := c.fetchRecords(ctx, pieces[len(pieces)-1].object)
	return err == nil && got.Cluster == w.Past.Cluster, err
}
