package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/varve-net/varve/log"
)

const (
	// readAtOnce limits the objects that one round reads to check them, so that they do not delay the next records.
	readAtOnce = 32
	// scrubRate is how many bytes a second the leader reads of objects in which the listing shows no change.
	scrubRate = 10_000
)

// finding is what a writer knows about the bytes of an object.
type finding struct {
	version string    // in the last listing
	changed bool      // somebody has written the object since the writer first listed it, or last read it
	readAt  time.Time // zero: never
	damage  error     // nil if the object was intact, or was not read
}

// start returns the objects from which a new cluster gets the newest state: a checkpoint, unless the log begins with
// revision 1, and the records after it. The error says why there is no such state.
func (c *catalogue) start() (objects []object, err error) {
	next := log.Revision(1)
	if all := c.checkpoints(); len(all) > 0 {
		objects, next = all[:1], all[0].last+1
	}
	if len(c.tip.records) == 0 {
		return nil, errors.New("it has no intact records")
	}
	for _, p := range c.pieces() {
		if p.first > next {
			return nil, fmt.Errorf("it has no intact copy of %s, and no checkpoint after them", span{next, p.first - 1})
		}
		if p.until >= next {
			objects, next = append(objects, p.object), p.until+1
		}
	}
	for o, err := range c.bad {
		isNeeded := o.branch == c.tip.name() && o.kind == kindRecords && o.last >= next
		if isNeeded && errors.Is(err, log.ErrCorrupt) {
			return nil, fmt.Errorf("it has no intact copy of %s", span{next, o.last})
		}
	}
	return objects, nil
}

// recall takes the objects out of a catalogue that are known to be damaged, and forgets those that are not listed.
func (w *Writer) recall(c *catalogue) {
	if w.findings == nil {
		w.findings = map[object]finding{}
	}
	maps.DeleteFunc(w.findings, func(o object, f finding) bool {
		_, listed := c.versions[o]
		return !listed && (c.after == "" || f.damage == nil)
	})
	for o, version := range c.versions {
		f, known := w.findings[o]
		if known && f.version != version {
			f = finding{changed: true}
		}
		f.version = version
		w.findings[o] = f
		if f.damage != nil {
			c.drop(o, f.damage)
		}
	}
}

// inspect reads the objects that a start needs and those that have changed, each only once. It takes the damaged
// ones out of the catalogue. more says that further objects wait.
func (w *Writer) inspect(ctx context.Context, c *catalogue) (more bool, err error) {
	for range readAtOnce {
		due, _ := c.start() // secureStart repairs a missing start
		for o, f := range w.findings {
			if f.changed {
				due = append(due, o)
			}
		}
		i := slices.IndexFunc(due, func(o object) bool { return w.findings[o].readAt.IsZero() })
		if i < 0 {
			return false, nil
		}
		if _, err := w.read(ctx, c, due[i]); err != nil {
			return false, err
		}
	}
	return true, nil
}

// scrub reads the object that was not read for the longest time. So it finds damage that no listing shows.
func (w *Writer) scrub(ctx context.Context, c *catalogue) (damaged bool, err error) {
	if time.Now().Before(w.scrubAt) {
		return false, nil
	}
	all := c.checkpoints()
	for _, p := range c.pieces() {
		all = append(all, p.object)
	}
	all = slices.DeleteFunc(all, func(o object) bool { _, listed := w.findings[o]; return !listed })
	if len(all) == 0 {
		return false, nil
	}
	w.scrubbed++ // a large archive forgets its findings, so the search begins elsewhere each time
	turn := w.scrubbed % len(all)
	o := slices.MinFunc(slices.Concat(all[turn:], all[:turn]), func(x, y object) int {
		return w.findings[x].readAt.Compare(w.findings[y].readAt)
	})
	w.scrubAt = time.Now().Add(max(aliveRounds*w.Interval, time.Duration(o.size/scrubRate)*time.Second))
	intact, err := w.read(ctx, c, o)
	return !intact && err == nil, err
}

// read fetches an object, and compares it with the node's log. It takes a damaged one out of the catalogue.
func (w *Writer) read(ctx context.Context, c *catalogue, o object) (intact bool, err error) {
	if o.kind == kindRecords {
		_, err = c.fetchRecords(ctx, o)
	} else {
		_, err = c.fetch(ctx, o)
	}
	// An older branch may end with abandoned records, and the node may lack a revision.
	if err == nil && o.branch == c.tip.name() {
		if chain, unknown := w.Past.ChainAt(ctx, o.last); unknown == nil && short(chain) != o.chain {
			err = c.damaged(o, errors.New("it belongs to another log"))
		}
	}
	f := finding{version: c.versions[o], readAt: time.Now()}
	switch {
	case errors.Is(err, fs.ErrNotExist): // it was deleted after the listing
		delete(w.findings, o)
		c.drop(o, err)
		return false, nil
	case errors.Is(err, log.ErrCorrupt):
		w.Logger.Warn("an object in the archive is damaged; the leader replaces it if it can", "error", err)
		f.damage = err
		c.drop(o, err)
	case err != nil:
		return false, err
	}
	w.findings[o] = f
	return f.damage == nil, nil
}
