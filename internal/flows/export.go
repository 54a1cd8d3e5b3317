package flows

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
)

// FileName returns the name of the file whose first block begins at a time.
func FileName(fromNS int64) string { return segmentName(fromNS) }

// Writer writes the flows of a record to one file. OpenReadOnly can read it, if it is alone
// in a directory.
type Writer struct {
	to    io.Writer
	begun bool
	edit  func(*Request) // may be nil
}

// NewWriter returns a Writer to w.
func NewWriter(w io.Writer) *Writer { return &Writer{to: w} }

// Write adds the flows that were seen in a period. Periods must ascend.
func (w *Writer) Write(fromNS, toNS int64, seen []Flow) error {
	return w.write(&block{fromNS: fromNS, toNS: toNS, flows: seen})
}

func (w *Writer) write(b *block) error {
	var out []byte
	if !w.begun {
		out, w.begun = headerFor(b.summed), true
	}
	for i := 0; w.edit != nil && i < len(b.flows); i++ {
		w.edit(&b.flows[i].Request)
	}
	body, err := b.encode()
	if err != nil {
		return err
	}
	_, err = w.to.Write(append(out, appendFrame(nil, body)...))
	return err
}

// Export writes the flows of a period as one file.
func (s *Store) Export(ctx context.Context, fromNS, toNS int64, to io.Writer) error {
	return s.export(ctx, fromNS, toNS, NewWriter(to))
}

func (s *Store) export(ctx context.Context, fromNS, toNS int64, w *Writer) error {
	all := s.snapshot()
	write := func(b *block) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return w.write(b)
	}
	for i := range all.segments {
		seg := &all.segments[i]
		if !seg.overlaps(fromNS, toNS) || seg.scanned && seg.toNS == 0 {
			continue
		}
		err := seg.readSpan(seg.end, fromNS, toNS, func(b *block, _ int64) error { return write(b) })
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // retention may have deleted the file meanwhile
			return err
		}
	}
	if all.pending != nil && toNS >= all.pending.fromNS {
		return write(all.pending)
	}
	return nil
}

// ExportEdited is [Store.Export] of all flows, whose requests edit may change. The store must be read-only.
func (s *Store) ExportEdited(ctx context.Context, to io.Writer, edit func(*Request)) error {
	return s.export(ctx, 0, math.MaxInt64, &Writer{to: to, edit: edit})
}

// SummaryFiles calls fn with the name and the content of each file of summaries.
func (s *Store) SummaryFiles(fn func(name string, content *io.SectionReader) error) error {
	all := s.snapshot().summaries
	for i := range all {
		f, err := os.Open(all[i].path)
		if errors.Is(err, fs.ErrNotExist) { // retention has deleted it
			continue
		}
		if err != nil {
			return err
		}
		info, err := f.Stat()
		if err == nil { // a merge may have made it shorter
			err = fn(filepath.Base(all[i].path), io.NewSectionReader(f, 0, min(info.Size(), all[i].end)))
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}
