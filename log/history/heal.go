package history

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// Heal restores lost records from another source, which must guarantee their content. The
// records must be sorted. Each damaged sealed segment is replaced by one with the given
// records and all its own valid ones, if the hash chain continues through it. The damaged
// file is kept under another name. Heal returns the ranges that are no longer lost. It
// ignores records that belong to no sealed segment. Nobody may append at the same time.
//
//	damaged file   | valid | lost | lost | valid |      -> kept as *.damaged
//	records                       | given|
//	healed         | valid | lost | given| valid |
func (h *History) Heal(records []log.Record) (healed []Lost, err error) {
	if h.readOnly {
		return nil, fmt.Errorf("history %s: %w", h.dir, errReadOnly)
	}
	var errs []error
	for len(records) > 0 {
		seg, next, _ := h.segmentOf(records[0].Revision)
		n := 1
		for seg != nil && n < len(records) && records[n].Revision < next {
			n++
		}
		if seg != nil && h.sealed(seg) {
			if err := h.healSegment(seg, records[:n]); err != nil {
				errs = append(errs, fmt.Errorf("heal history segment %s: %w", seg.name(), err))
			} else {
				healed = append(healed, ranges(records[:n])...)
			}
		}
		records = records[n:]
	}
	h.removeLost(healed)
	return healed, errors.Join(errs...)
}

// sealed reports whether a segment is no longer written to.
func (h *History) sealed(seg *segment) bool {
	h.syncing.Lock()
	defer h.syncing.Unlock()
	return h.file == nil || seg != h.segments[len(h.segments)-1]
}

// ranges returns the ranges of consecutive revisions.
func ranges(records []log.Record) (out []Lost) {
	for i := range records {
		if n := len(out); n > 0 && out[n-1].Last+1 == records[i].Revision {
			out[n-1].Last++
		} else {
			out = append(out, Lost{First: records[i].Revision, Last: records[i].Revision})
		}
	}
	return out
}

// healSegment replaces a segment by a plain one that also has the given records.
func (h *History) healSegment(seg *segment, given []log.Record) error {
	head := header{versionPlain, seg.first, seg.before}
	if seg.unreadable != nil {
		var err error
		if head.before, err = h.chainBefore(seg); err != nil {
			return err
		}
	}
	err := durable.Replace(seg.path, fileMode, func(w io.Writer) error {
		if _, err := w.Write(appendHeader(nil, versionPlain, head.first, head.before)); err != nil {
			return err
		}
		if err := h.writeHealed(w, seg, head.before, given); err != nil {
			return err
		}
		return keepDamagedFile(seg.path)
	})
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.segments, seg); i >= 0 {
		h.segments[i] = &segment{path: seg.path, header: head, next: seg.next}
	}
	return nil
}

// chainBefore returns the chain value before a segment whose header cannot be read.
func (h *History) chainBefore(seg *segment) (log.Hash, error) {
	anchors, err := h.readAnchors()
	if err != nil {
		return log.Hash{}, err
	}
	before, ok := anchors[seg.first]
	if !ok && seg.first > 1 {
		return log.Hash{}, seg.unreadable
	}
	return before, nil
}

// writeHealed writes the records of a segment: its own where they are valid, else the given
// ones.
func (h *History) writeHealed(w io.Writer, seg *segment, chain log.Hash, given []log.Record) error {
	var c *Cursor
	defer func() {
		if c != nil {
			_ = c.Close() // only read from
		}
	}()
	known := true // chain is the value at the revision before
	for revision := seg.first; revision < seg.next; revision++ {
		var r log.Record
		if len(given) > 0 && given[0].Revision == revision {
			if r, given = given[0], given[1:]; c != nil {
				_ = c.Close()
				c = nil
			}
		} else {
			var err error
			if c == nil {
				if c, err = h.Cursor(revision); err != nil {
					return err
				}
			}
			r, err = c.Next()
			if errors.Is(err, log.ErrCorrupt) {
				_ = c.Close()
				c, known = nil, false
				continue
			}
			if err != nil {
				return err
			}
		}
		if known && log.Next(chain, log.Leaf(r.Event)) != r.Chain {
			return seg.corrupt(0, revision, "the records for its repair do not continue its chain")
		}
		chain, known = r.Chain, true
		if _, err := w.Write(appendRecord(nil, &r)); err != nil {
			return err
		}
	}
	return nil
}

// keepDamagedFile creates a second name for a damaged file, so that it still exists when the
// first name is replaced.
func keepDamagedFile(path string) error {
	for n := 1; ; n++ {
		aside := path + damagedSuffix
		if n > 1 {
			aside = fmt.Sprintf("%s.%d%s", path, n, damagedSuffix)
		}
		if err := os.Link(path, aside); !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
}

// removeLost removes ranges from the list of lost records.
func (h *History) removeLost(healed []Lost) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lost = without(h.lost, healed)
}

// without returns the parts of lost that are not in healed.
func without(lost, healed []Lost) []Lost {
	for _, f := range healed {
		var rest []Lost
		for _, l := range lost {
			if f.Last < l.First || f.First > l.Last {
				rest = append(rest, l)
				continue
			}
			if l.First < f.First {
				rest = append(rest, Lost{l.First, f.First - 1, l.Err})
			}
			if l.Last > f.Last {
				rest = append(rest, Lost{f.Last + 1, l.Last, l.Err})
			}
		}
		lost = rest
	}
	return lost
}
