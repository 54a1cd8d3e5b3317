package archive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

const (
	// pageKeys is the number of keys that one request lists.
	pageKeys = 1000
	// maxStartObjects is the number of objects after the newest checkpoint at which the leader writes another one. Only
	// an archive that cannot be merged has as many.
	maxStartObjects = pageKeys / 2
)

// tail is the end of a large archive. It has all that a start needs, so most rounds list nothing else.
type tail struct {
	branch string
	key    log.Revision // the listing begins with the objects whose first revision is this one
	from   log.Revision // it has all records from this revision on
}

// list lists the archive, and returns the node's state after that. A large archive is listed as a whole only so often
// that this costs one request for each sign of life.
func (w *Writer) list(ctx context.Context) (*catalogue, fsm.View, error) {
	if t := w.tail; t.branch != "" && time.Now().Before(w.listAllAt) {
		c, err := w.Archive.list(ctx, fmt.Sprintf("%s/%020d", t.branch, t.key))
		view := w.View()
		if err != nil {
			return nil, view, err
		}
		if c.tip != nil && c.tip.name() == t.branch && c.tip.rank == rankOf(view) {
			c.tip.listedFrom = t.from
			if _, err := c.start(); err == nil { // else the whole list may have a start
				return c, view, nil
			}
		}
	}
	c, err := w.Archive.list(ctx, "")
	w.tail = (tail{})
	if err == nil {
		w.listAllAt = time.Time{}
		if pages := len(c.versions) / pageKeys; pages > 0 {
			w.listAllAt = time.Now().Add(time.Duration(pages+1) * aliveRounds * w.Interval)
		}
	}
	return c, w.View(), err
}

// tailOf returns the zero tail if a start needs more than the newest branch.
func tailOf(c *catalogue) tail {
	objects, err := c.start()
	if err != nil || objects[0].kind != kindCheckpoint || objects[0].branch != c.tip.name() {
		return tail{}
	}
	at, needed := objects[0].last, c.tip.needed()
	from := needed[slices.IndexFunc(needed, func(o object) bool { return o.last >= at })].first
	return tail{c.tip.name(), min(at, from), from}
}
