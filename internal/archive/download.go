package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/witness"
)

// Copy is the log of an archive in a temporary directory.
type Copy struct {
	// Dir is a history, which package past can open.
	Dir string
	// Node has written the newest records.
	Node string
	// Heads are the signed heads in the archive.
	Heads []string
	// Damage has an error for each part of the log that is missing in Dir.
	Damage []error
	// Notes describe the objects that were not used.
	Notes []string
	// Abandoned describes the records that the log no longer has, and how to read them.
	Abandoned []string

	run *history.History // the newest records without a gap; or nil
}

// Download copies the whole newest log of the archive, for a verification. The caller must call Close.
func (a *Archive) Download(ctx context.Context) (*Copy, error) {
	c, err := a.listLog(ctx)
	if err != nil {
		return nil, err
	}
	to := new(Copy)
	to.Dir, err = os.MkdirTemp("", "varve-archive-")
	if err != nil {
		return nil, err
	}
	if err := to.fill(ctx, c); err != nil {
		return nil, errors.Join(err, to.Close())
	}
	return to, nil
}

// Close removes the copy.
func (to *Copy) Close() error {
	if to.run != nil {
		to.run.Close()
	}
	return os.RemoveAll(to.Dir)
}

func (to *Copy) fill(ctx context.Context, c *catalogue) error {
	if err := c.each(ctx, 1, to.add); err != nil {
		return err
	}
	to.Damage, to.Notes, to.Abandoned = c.damage(0), c.notes(), c.abandoned()
	if to.run == nil {
		return errors.Join(append(to.Damage, fmt.Errorf("%s has no records that can be read", c.url(c.tip.name())))...)
	}
	damaged := map[log.Revision]error{} // another object may have the same checkpoint
	for _, o := range c.incomplete {
		inLineage := func(p archivePart) bool { return p.name() == o.branch && o.last <= p.until }
		if o.kind == kindCheckpoint && slices.ContainsFunc(c.lineage(), inLineage) {
			damaged[o.last] = c.damaged(o, errIncomplete)
		}
	}
	for _, o := range c.checkpoints() {
		raw, err := c.fetch(ctx, o)
		if errors.Is(err, log.ErrCorrupt) {
			damaged[o.last] = err
			continue
		}
		if err == nil {
			err = to.run.WriteCheckpoint(o.last, func(w io.Writer) error {
				_, err := w.Write(raw)
				return err
			})
		}
		if err != nil {
			return err
		}
	}
	for _, at := range slices.Sorted(maps.Keys(damaged)) {
		if !slices.Contains(to.run.Checkpoints(), at) {
			to.Damage = append(to.Damage, damaged[at])
		}
	}
	return to.endRun()
}

func (to *Copy) add(c *content, start int) error {
	first, last := c.records[start].Revision, c.records[len(c.records)-1].Revision
	if err := to.reach(first-1, c.chainAt(first-1)); err != nil {
		return err
	}
	if err := to.run.Append(c.records[start:]); err != nil {
		return err
	}
	to.Node = c.Node
	if h, err := witness.Parse(c.Head); c.Head != "" && (err != nil || h.Revision <= last) { // verification reports a bad one
		to.Heads = append(to.Heads, c.Head)
	}
	segments, err := to.run.Segments()
	for _, s := range segments {
		if s.Sealed && !s.Packed {
			err = errors.Join(err, to.run.Pack(s.First))
		}
	}
	return err
}

// reach makes run a history that ends at a revision. No history can be written with a gap, but one can be read.
func (to *Copy) reach(revision log.Revision, chain log.Hash) (err error) {
	if to.run != nil {
		if last, _ := to.run.Last(); last == revision {
			return nil
		}
		if err := to.endRun(); err != nil {
			return err
		}
	}
	to.run, err = history.Open(to.runDir(), 0, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	return to.run.Begin(revision, chain)
}

func (to *Copy) runDir() string { return filepath.Join(to.Dir, "run") }

// endRun moves the segments and checkpoints of run to Dir.
func (to *Copy) endRun() error {
	err := to.run.Close()
	to.run = nil
	files, failed := os.ReadDir(to.runDir())
	for _, f := range files {
		if filepath.Ext(f.Name()) != "" {
			err = errors.Join(err, os.Rename(filepath.Join(to.runDir(), f.Name()), filepath.Join(to.Dir, f.Name())))
		}
	}
	return errors.Join(err, failed, os.RemoveAll(to.runDir()))
}

// abandoned describes the records of older branches that are not in the log of the tip.
func (c *catalogue) abandoned() (out []string) {
	used := map[*branch]log.Revision{}
	for _, p := range c.lineage() {
		used[p.branch] = p.until
	}
	for _, name := range slices.Sorted(maps.Keys(c.branches)) {
		b := c.branches[name]
		if s := (span{max(b.first, used[b]+1), b.last()}); s.first <= s.last && b.compare(c.tip.rank) <= 0 {
			out = append(out, fmt.Sprintf("the cluster has abandoned %s of epoch %d; read them with --log %s", s, b.epoch, c.url(name)+c.query))
		}
	}
	return out
}
