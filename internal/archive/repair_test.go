package archive

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/log"
)

// starts checks that a new cluster gets the node's state from an archive.
func (n *testNode) starts(a *Archive) {
	n.t.Helper()
	newest, err := a.Newest(n.t.Context())
	if must(n.t, err); newest.State == nil || newest.State.View().Chain() != n.View().Chain() ||
		newest.State.View().Digest() != n.View().Digest() {
		n.t.Fatal("a new cluster would get another state")
	}
}

// Whichever object is lost, an idle leader repairs the archive. Until then the check fails if no cluster could start.
func TestLeaderRepairsEachObject(t *testing.T) {
	t.Parallel()
	harms := map[string]func(t *testing.T, path string){
		"deleted": func(t *testing.T, path string) { must(t, os.Remove(path)) },
		"changed": func(t *testing.T, path string) {
			flipBit(t, path)
			must(t, os.Chtimes(path, time.Time{}, time.Unix(1, 0))) // file times are coarse
		},
		"with its branch": func(t *testing.T, path string) { must(t, os.RemoveAll(filepath.Dir(path))) },
	}
	for name, harm := range harms {
		for _, oldest := range []log.Revision{0, 6, 9} { // the node has all, only its own epoch, or only a part of that
			for victim := range 5 {
				dir := t.TempDir()
				a := open(t, dir)
				n := newNode(t).grow(2).mustWrite(a).grow(3).mustWrite(a).recover(1).grow(1)
				w := n.writer(a)
				round(t, w)
				n.grow(3)
				round(t, w)
				round(t, w)
				if oldest > 0 {
					n.dropUpTo(oldest)
				}
				t.Logf("%s: object %d, and the node begins after revision %d", name, victim, oldest)
				harm(t, files(t, dir, "*")[victim])

				voter := n.writer(a)
				_, err := voter.Round(t.Context(), false)
				must(t, err)
				_, verdict := voter.Check(t.Context())
				if _, err := a.Newest(t.Context()); err != nil && verdict == nil {
					t.Fatalf("the check is good, but: %v", err)
				}
				text := round(t, w)
				if n.starts(a); oldest == 0 {
					n.isIn(a)
				} else if victim == 0 {
					says(t, text, "but not revisions 1 to")
				}
			}
		}
	}
}

func TestCheckSaysThatTheRepairFails(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a, n := open(t, dir), newNode(t).grow(5)
	n.dropUpTo(3)
	n.mustWrite(a)
	must(t, os.Remove(files(t, dir, kindCheckpoint)[0]))
	w := n.writer(withHook(a, func(action string) error {
		if action == "put" {
			return errors.New("no space")
		}
		return nil
	}))
	_, err := w.Round(t.Context(), true)
	says(t, err, "no space")
	_, err = w.Check(t.Context())
	says(t, err, "no cluster could start", "revisions 1 to 3", "no space")
}

// A merged object that is damaged must not cost its parts.
func TestPartsOutliveADamagedMerge(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a, n := open(t, dir), newNode(t)
	for range mergeCount {
		n.grow(1).mustWrite(a)
	}
	n.Checkpoint(n.View())
	n.mustWrite(a).dropUpTo(n.View().Revision() - 1)
	flipBit(t, files(t, dir, kindRecords)[1])
	n.mustWrite(a)
	if c, _ := download(t, a); len(c.Damage) > 0 {
		t.Error(c.Damage)
	}
}

func TestCheckOfAnIdleCluster(t *testing.T) {
	t.Parallel()
	a := open(t, t.TempDir())
	n := newNode(t).mustWrite(a).mustWrite(a) // also makes the shared encoder and decoder outside of the bubble
	synctest.Test(t, func(t *testing.T) {
		var fault error
		w := n.writer(withHook(a, func(string) error { return fault }))
		_, err := w.Check(t.Context())
		says(t, err, "has not answered yet")
		round(t, w)
		fault = errors.New("no route")
		_, _ = w.Round(t.Context(), true)
		time.Sleep(MaxBehind + time.Second)
		_, err = w.Check(t.Context())
		says(t, err, "no route")
	})
}
