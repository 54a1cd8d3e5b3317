package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
)

// catalogue is a listing of an archive. It is not safe for concurrent use.
type catalogue struct {
	*Archive
	after    string
	branches map[string]*branch // by name
	// tip is the branch to read; nil if the archive has no records.
	tip        *branch
	versions   map[object]string // of the complete objects
	incomplete []object          // their size is not that in their name
	foreign    []string          // keys that varve has not made
	bad        map[object]error  // objects that were fetched, and were damaged or gone
	written    *archivePart      // how far the last leader has said that it got; or nil
}

var errIncomplete = errors.New("its size is not that in its name")

// list lists the branches whose names sort behind after.
func (a *Archive) list(ctx context.Context, after string) (*catalogue, error) {
	c := &catalogue{Archive: a, after: after, bad: map[object]error{}}
	if err := c.load(ctx); err != nil {
		return nil, err
	}
	if a.branch != "" {
		c.tip = c.branches[a.branch]
		return c, nil
	}
	// Two branches have the same rank if two writers began at the same time. The one that is ahead goes on.
	for _, b := range c.branches {
		if len(b.records) > 0 &&
			(c.tip == nil || cmp.Or(b.compare(c.tip.rank), cmp.Compare(b.last(), c.tip.last()), cmp.Compare(b.id, c.tip.id)) > 0) {
			c.tip = b
		}
	}
	return c, nil
}

// load lists the objects again. The tip stays the same branch.
func (c *catalogue) load(ctx context.Context) error {
	entries, err := c.store.list(ctx, c.after)
	if err != nil {
		return c.explain("list", "", err)
	}
	c.branches, c.incomplete, c.foreign = map[string]*branch{}, nil, nil
	c.versions = map[object]string{}
	if c.tip != nil {
		c.tip.records, c.tip.checkpoints = nil, nil
		c.branches[c.tip.name()] = c.tip
	}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		dir, name, _ := strings.Cut(key, "/")
		b, isBranch := parseBranch(dir)
		o, isObject := parseObject(dir, name)
		if !isBranch || !isObject {
			if key != aliveKey {
				c.foreign = append(c.foreign, key)
			}
			continue
		}
		b = cmp.Or(c.branches[dir], b)
		c.branches[dir] = b
		if entries[key].size != o.size {
			c.incomplete = append(c.incomplete, o)
			continue
		}
		c.versions[o] = entries[key].version
		if c.bad[o] == nil {
			b.add(o)
		}
	}
	return nil
}

// drop takes an object out that is damaged or gone.
func (c *catalogue) drop(o object, why error) {
	c.bad[o] = why
	if b := c.branches[o.branch]; b != nil {
		b.remove(o)
	}
}

// archivePart is a branch, as far as it belongs to the log of the tip.
type archivePart struct {
	*branch
	until log.Revision
}

// lineage returns the tip and the branches that it continues, the oldest first.
func (c *catalogue) lineage() (out []archivePart) {
	byID := map[uint64]*branch{}
	for _, b := range c.branches {
		byID[b.id] = b
	}
	for b, until := c.tip, c.tip.last(); b != nil; {
		out = append(out, archivePart{b, until})
		parent := byID[b.parent]
		if parent == nil || parent.compare(b.rank) >= 0 {
			break
		}
		b, until = parent, min(until, b.first-1)
	}
	slices.Reverse(out)
	return out
}

// gaps returns the revisions that the tip's log has had, and that no object has.
func (c *catalogue) gaps() (out []span) {
	parts := c.lineage()
	if oldest := parts[0]; oldest.parent != 0 && oldest.first > 1 && c.after == "" {
		out = append(out, span{1, oldest.first - 1})
	}
	for _, p := range parts {
		out = append(out, p.missing(p.until)...)
	}
	return out
}

// piece is an object whose records belong to the log of the tip up to a revision.
type piece struct {
	object
	until log.Revision
}

// pieces returns the objects with the log of the tip, in the order of their revisions.
func (c *catalogue) pieces() (out []piece) {
	for _, p := range c.lineage() {
		for _, o := range p.needed() {
			if o.first <= p.until {
				out = append(out, piece{o, min(o.last, p.until)})
			}
		}
	}
	return out
}

// checkpoints returns those of the log of the tip, the newest first.
func (c *catalogue) checkpoints() (out []object) {
	for _, p := range c.lineage() {
		for _, o := range p.checkpoints {
			if o.last <= p.until {
				out = append(out, o)
			}
		}
	}
	slices.SortStableFunc(out, func(x, y object) int { return cmp.Compare(y.last, x.last) })
	return out
}

// each calls fn with the records of the tip's log from a revision on, one object at a time. It leaves out the
// revisions that no intact object has. fn gets the index of the first new record, and the content up to the last.
func (c *catalogue) each(ctx context.Context, next log.Revision, fn func(content *content, start int) error) error {
	var chain log.Hash // before next; zero: unknown
	for pieces := c.pieces(); len(pieces) > 0; {
		p := pieces[0]
		pieces = pieces[1:]
		if p.until < next {
			continue
		}
		got, err := c.fetchRecords(ctx, p.object)
		followsChain := p.first <= next && !chain.IsZero()
		if err == nil && followsChain && got.chainAt(next-1) != chain {
			err = c.damaged(p.object, fmt.Errorf("it belongs to another log than revision %d", next-1))
		}
		// A writer may have merged the object meanwhile, and others may have the records of a damaged one.
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, log.ErrCorrupt) {
			c.bad[p.object] = err
			if err = c.load(ctx); err == nil {
				pieces = c.pieces()
				continue
			}
		}
		if err != nil {
			return err
		}
		got.records = got.records[:p.until-p.first+1]
		if err := fn(got, int(max(next, p.first)-p.first)); err != nil {
			return err
		}
		next, chain = p.until+1, got.chainAt(p.until)
	}
	return nil
}

// lost returns the error for revisions of a branch that no intact object has.
func (c *catalogue) lost(b *branch, s span) error {
	concerns := func(o object) bool {
		hasFirst := o.first <= s.first && s.first <= o.last
		return o.branch == b.name() && o.kind == kindRecords && hasFirst
	}
	for o, err := range c.bad {
		if concerns(o) && errors.Is(err, log.ErrCorrupt) {
			return err
		}
	}
	if i := slices.IndexFunc(c.incomplete, concerns); i >= 0 {
		return c.damaged(c.incomplete[i], errIncomplete)
	}
	return &log.CorruptError{Revision: s.first, What: fmt.Sprintf(
		"%s: no object has %s; they were deleted here, or on the nodes before they were copied; restore them if there is a copy",
		c.url(b.name()), s)}
}

// damage returns an error for each part of the tip's log after a revision that cannot be read, as far as that is known.
func (c *catalogue) damage(after log.Revision) (out []error) {
	for _, p := range c.lineage() {
		for o, err := range c.bad { // the end of the log is not where a damaged object begins
			if p.branch == c.tip && o.branch == p.name() && errors.Is(err, log.ErrCorrupt) {
				p.until = max(p.until, o.last)
			}
		}
		for _, s := range p.missing(p.until) {
			if s.last > after {
				out = append(out, c.lost(p.branch, s))
			}
		}
	}
	if err := c.lostEnd(); err != nil && !slices.ContainsFunc(out, func(known error) bool { return known.Error() == err.Error() }) {
		out = append(out, err)
	}
	return out
}

// notes describes the objects that are no part of any log.
func (c *catalogue) notes() (out []string) {
	for _, o := range c.incomplete {
		out = append(out, fmt.Sprintf("%s is not used, since it is incomplete", c.url(o.key())))
	}
	if len(c.foreign) > 0 {
		out = append(out, fmt.Sprintf("objects that varve has not written are not used: %d, such as %s", len(c.foreign), c.url(c.foreign[0])))
	}
	return out
}
