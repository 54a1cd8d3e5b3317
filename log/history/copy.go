package history

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// ImmutableFiles returns the names of the files in the directory of a history that are
// never written to, only replaced or removed. So a hard link is as good as a copy.
func ImmutableFiles(dir string) (map[string]bool, error) {
	entries, err := os.ReadDir(dir) // sorted by name, which is also the order of revisions
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	fixed, last := map[string]bool{}, ""
	for _, e := range entries {
		switch name := e.Name(); {
		case strings.HasSuffix(name, suffix):
			fixed[name], last = true, name
		case strings.HasSuffix(name, checkpointSuffix):
			fixed[name] = true
		}
	}
	delete(fixed, last)
	return fixed, nil
}

// Clone creates a history with the content of another directory, which nobody may use at
// the time. If the file system supports it, it links the files that are never written to.
func Clone(from, to string) error {
	fixed, err := ImmutableFiles(from)
	if err != nil {
		return err
	}
	entries, err := os.ReadDir(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := os.MkdirAll(to, 0o750); err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		if !e.Type().IsRegular() {
			continue
		}
		if fixed[name] && os.Link(filepath.Join(from, name), filepath.Join(to, name)) == nil {
			continue
		}
		if err := durable.Copy(filepath.Join(from, name), filepath.Join(to, name), fileMode); err != nil {
			return err
		}
	}
	return nil
}

// AppendFrom appends the records of another history that follow the last one here. They must
// continue its chain. An empty history begins with the first one. Take also packs the
// segments that it has sealed.
func (h *History) AppendFrom(from *History) error {
	last, chain := h.Last()
	h.mu.RLock()
	empty := len(h.segments) == 0
	h.mu.RUnlock()
	first := from.First()
	switch {
	case empty:
		if err := h.Begin(first-1, from.ChainBeforeFirst()); err != nil {
			return err
		}
	case first != last+1 || from.ChainBeforeFirst() != chain:
		return &log.CorruptError{Revision: last + 1, What: "the records to append belong to another log"}
	}
	c, err := from.Cursor(first)
	if err != nil {
		return err
	}
	defer c.Close()
	var batch []log.Record
	bytes := 0
	for {
		r, err := c.Next()
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if err == nil {
			r.Event = append([]byte(nil), r.Event...)
			batch, bytes = append(batch, r), bytes+len(r.Event)
		}
		if bytes >= 1<<20 || err != nil {
			if err := h.Append(batch); err != nil {
				return err
			}
			batch, bytes = batch[:0], 0
		}
		if err != nil {
			break
		}
	}
	segments, err := h.Segments()
	if err != nil {
		return err
	}
	for _, s := range segments {
		if s.Sealed && !s.Indexed && !s.Damaged {
			if err := h.Pack(s.First); err != nil {
				return err
			}
		}
	}
	return h.Sync()
}
