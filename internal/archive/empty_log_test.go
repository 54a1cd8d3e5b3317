package archive

import (
	"context"
	"os"
	"path/filepath"
	"testing"
)

// Retention has deleted all records of the node. The writer asks for an event only if the archive lacks its end.
func TestNodeWithoutRecords(t *testing.T) {
	for name, c := range map[string]struct {
		lose   func(t *testing.T, dir string)
		events int
	}{
		"intact archive": {func(*testing.T, string) {}, 0},
		"new archive":    {func(t *testing.T, dir string) { t.Helper(); must(t, os.RemoveAll(filepath.Join(dir, root))) }, 1},
		"lost end":       {func(t *testing.T, dir string) { t.Helper(); must(t, os.Remove(files(t, dir, kindRecords)[1])) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			a := open(t, dir)
			n := newNode(t).mustWrite(a).grow(3).mustWrite(a)
			n.dropUpTo(n.View().Revision())
			c.lose(t, dir)
			w, events := n.writer(a), 0
			w.AppendEvent = func(context.Context) error { n.grow(1); events++; return nil }
			round(t, w)
			round(t, w)
			n.starts(a)
			if events != c.events {
				t.Errorf("%d events were appended, want %d", events, c.events)
			}
		})
	}
}
