package history

import (
	"errors"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/log"
)

func TestSplitWhileAppending(t *testing.T) {
	const total = 600
	dir, records := t.TempDir(), chainOf(1, total, log.Hash{})
	h := open(t, dir, 1<<20)
	behind, err := h.Cursor(1)
	if err != nil {
		t.Fatal(err)
	}
	defer behind.Close()
	var splits errgroup.Group
	splits.SetLimit(1)
	for i := range records {
		if err := h.Append(records[i : i+1]); err != nil {
			t.Fatal(err)
		}
		if first := log.Revision(i - 10); i%100 == 50 {
			splits.Go(func() error { return errors.Join(h.SplitAt(t.Context(), first), h.DropBefore(first)) })
		}
	}
	if err := errors.Join(splits.Wait(), h.Verify(t.Context(), 1)); err != nil || h.First() != 540 {
		t.Fatalf("the history begins at %d: %v", h.First(), err)
	}
	if _, err := behind.Next(); !errors.Is(err, log.ErrCompacted) {
		t.Errorf("a cursor at a deleted record: %v", err)
	}

	// The process dies between the split and the deletion.
	if err := h.SplitAt(t.Context(), 570); err != nil {
		t.Fatal(err)
	}
	closeHistory(t, h)
	h = open(t, dir, 1<<20)
	if err := errors.Join(h.Check(t.Context()), h.Verify(t.Context(), 1)); err != nil || len(h.Lost()) > 0 {
		t.Errorf("lost %v: %v", h.Lost(), err)
	}
	if last, _ := h.Last(); last != total || h.First() != 540 {
		t.Errorf("the history has the revisions %d to %d", h.First(), last)
	}
}
