package archive

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/log"
)

func openReader(t *testing.T, a *Archive) *Reader {
	t.Helper()
	r, err := a.OpenReader(t.Context())
	must(t, err)
	t.Cleanup(func() { must(t, r.Close()) })
	return r
}

// unmerged writes a log with an object for each 10 revisions, and a checkpoint for each 50.
func unmerged(t *testing.T, a *Archive, revisions int) *testNode {
	n := newNode(t).grow(9)
	w := n.writer(a)
	round(t, w)
	for last := log.Revision(20); last <= log.Revision(revisions); last += 10 {
		n.grow(10)
		_, err := w.writeRecords(context.Background(), w.begun, span{last - 9, last}, nil)
		if must(t, err); last%50 == 0 {
			must(t, w.writeCheckpoint(t.Context(), w.begun, last))
		}
	}
	return n
}

func TestReaderFetchesWhatTheQuestionNeeds(t *testing.T) {
	t.Parallel()
	a := open(t, t.TempDir())
	n := unmerged(t, a, 320)
	// Each reader fetches the sign of life and the newest object. A checkpoint is compared with the record of its revision.
	for at, want := range map[log.Revision]int{320: 5, 165: 6, 100: 4, 7: 3} {
		gets := 0
		p := openReader(t, withHook(a, func(action string) error {
			if action == "get" {
				gets++
			}
			return nil
		})).Past()
		for range 2 {
			if v, err := p.View(t.Context(), at); err != nil || v.Digest() != n.Views[at].Digest() {
				t.Fatalf("revision %d: %v", at, err)
			}
		}
		if gets != want {
			t.Errorf("revision %d takes %d of 38 objects, want %d", at, gets, want)
		}
	}
}

func TestReaderChecksTheChain(t *testing.T) {
	t.Parallel()
	dir, otherDir := t.TempDir(), t.TempDir()
	n := unmerged(t, open(t, dir), 70)
	unmerged(t, open(t, otherDir), 70)
	swap := func(kind string, i int) {
		own, other := files(t, dir, kind)[i], files(t, otherDir, kind)[i]
		must(t, errors.Join(os.Remove(own), os.Rename(other, filepath.Join(filepath.Dir(own), filepath.Base(other)))))
	}
	swap(kindCheckpoint, 0)
	if v, err := openReader(t, open(t, dir)).Past().View(t.Context(), 55); err != nil || v.Digest() != n.Views[55].Digest() {
		t.Errorf("the checkpoint of another log is used: %v", err)
	}
	swap(kindRecords, 2)
	p := openReader(t, open(t, dir)).Past()
	_, err := p.Record(t.Context(), 25)
	says(t, err, "belongs to another log than revision 20")
	if r, err := openReader(t, open(t, dir)).Past().Record(t.Context(), 35); err != nil || r.Chain != n.Views[35].Chain() {
		t.Errorf("the object after it is blamed: %v", err)
	}
	flipBit(t, files(t, dir, kindRecords)[6])
	r := openReader(t, open(t, dir))
	if head, _ := r.Head(); head != 60 {
		t.Errorf("the log ends at revision %d", head)
	}
	says(t, r.Warnings(), "revision 61", "checksum")
}

func TestReaderOutlivesAMerge(t *testing.T) {
	t.Parallel()
	a, n := open(t, t.TempDir()), newNode(t)
	for range mergeCount {
		n.grow(1).mustWrite(a)
	}
	p := openReader(t, a).Past()
	n.mustWrite(a).mustWrite(a)
	if v, err := p.View(t.Context(), p.Newest()); err != nil || v.Digest() != n.View().Digest() {
		t.Error(err)
	}
}
