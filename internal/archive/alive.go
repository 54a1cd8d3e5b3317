package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/varve-net/varve/log"
)

const (
	aliveKey = "alive"
	// aliveRoot has the signs of life in a store that does not let aliveKey be replaced. Their names are their times.
	aliveRoot   = "varve-alive-1"
	aliveFormat = "%020d"
	// aliveRounds is the number of a writer's intervals between two signs of life.
	aliveRounds = 6
	// aliveReads limits the reads of one sign. Some servers break off the answer when the leader replaces the object.
	aliveReads = 5
	// longDead is the age from which a sign of life is believed to be old, although two clocks are compared.
	longDead = 24 * time.Hour
)

// alive is the leader's sign of life.
type alive struct {
	Node  string        `json:"node"`
	Time  time.Time     `json:"time"`
	Every time.Duration `json:"every_ns"`
	// Branch has had the records up to Revision. So readers notice if the newest objects are lost. Older writers set neither.
	Branch   string       `json:"branch,omitempty"`
	Revision log.Revision `json:"revision,omitempty"`
}

// showAlive writes a sign of life. If the store does not replace the last one, each gets a name of its own.
func (w *Writer) showAlive(ctx context.Context, b *branch) error {
	now := time.Now()
	sign := alive{Node: w.Node, Time: now.UTC(), Every: aliveRounds * w.Interval}
	if len(b.records) > 0 {
		sign.Branch, sign.Revision = b.name(), b.last()
	}
	if sign.Revision < w.shown.Revision { // objects are lost, and not written again yet
		sign.Branch, sign.Revision = w.shown.Branch, w.shown.Revision
	}
	data, err := json.Marshal(sign)
	if err != nil {
		return err
	}
	if !w.aliveKept {
		err = w.Archive.put(ctx, aliveKey, data)
	}
	if w.aliveKept || denied(err) {
		err = w.Archive.beside(aliveRoot).create(ctx, fmt.Sprintf(aliveFormat, now.UnixNano()), data)
		w.aliveKept = w.aliveKept || err == nil
	}
	if err == nil {
		w.aliveAt, w.shown = now, sign
	}
	return err
}

// signsOfLife returns the bytes of aliveKey and the names of the signs after a time, and the newest of all these signs.
func (a *Archive) signsOfLife(ctx context.Context, since time.Time) (all map[string]bool, newest alive, err error) {
	all = map[string]bool{}
	read := func(from *Archive, key string) error {
		data, err := from.get(ctx, key, 0)
		for tries := 1; errors.Is(err, io.ErrUnexpectedEOF) && tries < aliveReads; tries++ {
			data, err = from.get(ctx, key, 0)
		}
		var sign alive
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errCold) {
			return nil
		} else if err != nil {
			return err
		}
		if json.Unmarshal(data, &sign) != nil || sign.Every <= 0 { // the object is incomplete
			sign = alive{Time: time.Now(), Every: aliveRounds * DefaultInterval}
		}
		if key == aliveKey {
			all[string(data)] = true
		}
		if sign.Time.After(newest.Time) {
			if sign.Branch == "" { // a claim hides no loss
				sign.Branch, sign.Revision = newest.Branch, newest.Revision
			}
			newest = sign
		}
		return nil
	}
	if err := read(a, aliveKey); err != nil {
		return nil, newest, err
	}
	kept := a.beside(aliveRoot)
	listed, err := kept.store.list(ctx, fmt.Sprintf(aliveFormat, since.UnixNano()))
	if err != nil || len(listed) == 0 {
		return all, newest, kept.explain("list", "", err)
	}
	for key := range listed {
		all[key] = true
	}
	err = read(kept, slices.Max(slices.Collect(maps.Keys(listed))))
	return all, newest, err
}

// lastSign returns the newest sign of life, however old it is. A store may keep one for each minute, so it lists the
// older ones only if it finds no newer one.
func (a *Archive) lastSign(ctx context.Context) (alive, error) {
	for _, age := range []time.Duration{longDead, 30 * longDead} {
		since := time.Now().Add(-age)
		if _, sign, err := a.signsOfLife(ctx, since); err != nil || sign.Time.After(since) {
			return sign, err
		}
	}
	_, sign, err := a.signsOfLife(ctx, time.Unix(0, 0))
	return sign, err
}

// listChecked lists the archive for a reader. It also finds out whether the newest records are lost.
func (a *Archive) listChecked(ctx context.Context) (*catalogue, error) {
	sign, err := a.lastSign(ctx) // first, since a writer may add to the listing
	if err != nil {
		return nil, err
	}
	c, err := a.list(ctx, "")
	if err == nil && (a.branch == "" || a.branch == sign.Branch) {
		c.written = sign.written()
	}
	return c, err
}

// written returns nil if the sign does not say how far the archive is.
func (sign alive) written() *archivePart {
	if b, ok := parseBranch(sign.Branch); ok {
		return &archivePart{b, sign.Revision}
	}
	return nil
}

// lookForLostEnd lets a writer's catalogue know how far the archive has been. It asks only if that may matter.
func (w *Writer) lookForLostEnd(ctx context.Context, c *catalogue, leads bool, head log.Revision) error {
	c.written = w.shown.written()
	if c.tip.last() >= head || (leads && c.written != nil) {
		return nil
	}
	_, sign, err := w.Archive.signsOfLife(ctx, time.Now().Add(-2*aliveRounds*w.Interval))
	c.written = sign.written()
	if err != nil || c.lostEnd() == nil {
		return err
	}
	return c.load(ctx) // the leader may have written both after the listing
}

// lostEnd returns an error if the last leader has written later records than the tip has.
func (c *catalogue) lostEnd() error {
	switch w := c.written; {
	case w == nil:
	case c.tip == nil || w.compare(c.tip.rank) > 0:
		return c.lost(w.branch, span{w.first, w.until})
	case w.rank == c.tip.rank && w.until > c.tip.last():
		return c.lost(c.tip, span{c.tip.last() + 1, w.until})
	}
	return nil
}
