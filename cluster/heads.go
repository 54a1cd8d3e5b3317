package cluster

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log/witness"
)

// Witness stores heads that nodes have signed, so that a log can be compared with them later. A good witness
// is a place to which somebody who changes the log cannot write: a file on another machine, another node,
// another cluster.
type Witness interface {
	// Keep stores a head. It may be deleted later, when there are many newer ones.
	Keep(h *witness.Head) error
	// Heads returns the stored heads, in the order in which they were signed.
	Heads() []*witness.Head
}

// HeadsFile is the name of the file of a node's own heads in its state directory.
const HeadsFile = "heads"

// WitnessFile is a Witness in a text file with one head in each line. Users may copy lines and add some. It is safe
// for concurrent use, by one process.
type WitnessFile struct {
	path string

	mu    sync.Mutex
	heads []*witness.Head
}

var _ Witness = (*WitnessFile)(nil)

// maxHeads is how many heads a file has at most. When it is full, every second head in the older half is
// deleted, except for the first one.
const maxHeads = 1024

// OpenWitnessFile reads the file of a path. The file need not exist. Incomplete lines, which a crash can leave, are
// ignored.
func OpenWitnessFile(path string) (*WitnessFile, error) {
	b, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("heads: %w", err)
	}
	f := &WitnessFile{path: path}
	for line := range strings.Lines(string(b)) {
		if heads, err := witness.Find(line); err == nil {
			f.heads = append(f.heads, heads...)
		}
	}
	return f, nil
}

// Heads implements Witness.
func (f *WitnessFile) Heads() []*witness.Head {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.heads)
}

// Keep implements Witness.
func (f *WitnessFile) Keep(h *witness.Head) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.heads = append(f.heads, h)
	if len(f.heads) <= maxHeads {
		return f.append(h)
	}
	others, err := f.otherLines()
	if err != nil {
		return f.append(h)
	}
	kept := f.heads[:0]
	for i, h := range f.heads {
		switch {
		case i >= maxHeads/2 || i%2 == 0:
			kept = append(kept, h)
		case len(kept[len(kept)-1].Tables) == 0 && len(h.Tables) > 0: // of a pair, prefer the head that covers the state
			kept[len(kept)-1] = h
		}
	}
	f.heads = kept
	err = durable.Replace(f.path, 0o640, func(w io.Writer) error {
		if _, err := io.WriteString(w, others); err != nil {
			return err
		}
		for _, h := range f.heads {
			if _, err := fmt.Fprintln(w, h); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil { // the file may be append-only
		return f.append(h)
	}
	return nil
}

// otherLines returns the lines of the file that are not just one of f.heads. Users have added them.
func (f *WitnessFile) otherLines() (string, error) {
	b, err := os.ReadFile(f.path)
	own := map[string]bool{"": true}
	for _, h := range f.heads {
		own[h.String()] = true
	}
	var others strings.Builder
	for line := range strings.SplitSeq(string(b), "\n") {
		if !own[line] {
			others.WriteString(line + "\n")
		}
	}
	return others.String(), err
}

func (f *WitnessFile) append(h *witness.Head) error {
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o640)
	if err != nil {
		return fmt.Errorf("heads: %w", err)
	}
	// Begin with a new line, because a crash may have cut off the last one.
	_, err = fmt.Fprintf(file, "\n%s\n", h)
	if err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("heads %s: %w", f.path, err)
	}
	return nil
}
