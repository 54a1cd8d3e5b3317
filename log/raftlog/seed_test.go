package raftlog

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// A log made by Seed continues from the given state, also after restarts, snapshots and a
// replay, and has nothing from before it.
func TestSeed(t *testing.T) {
	t.Run("encoded anew", func(t *testing.T) { testSeed(t, false) })
	t.Run("copied", func(t *testing.T) { testSeed(t, true) })
}

func testSeed(t *testing.T, copied bool) {
	t.Helper()
	first := open(t, testConfig(t.TempDir()))
	fill(t, first, "first", 20)
	var file bytes.Buffer
	want := first.View()
	if err := want.WriteSnapshot(&file); err != nil {
		t.Fatal(err)
	}
	closeLog(t, first)
	read := func() *fsm.State {
		s, err := fsm.ReadSnapshot(bytes.NewReader(file.Bytes()))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	config := testConfig(filepath.Join(t.TempDir(), "log"))
	var encoded []byte
	if copied {
		encoded = file.Bytes()
	}
	if err := SeedEncoded(t.Context(), config, read(), encoded); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(config.Dir + ".new"); !os.IsNotExist(err) {
		t.Errorf("an unfinished directory is left: %v", err)
	}
	if err := Seed(t.Context(), config, read(), nil); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("a second seed: %v", err)
	}
	other := config
	other.Dir, other.Cluster = filepath.Join(t.TempDir(), "log"), "other"
	if err := Seed(t.Context(), other, read(), nil); err == nil || !strings.Contains(err.Error(), "cluster") {
		t.Errorf("the state of another cluster: %v", err)
	}
	chain := want.Chain()
	for round := range 3 {
		l, err := Open(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		if got := l.View(); round == 0 && (got.Revision() != want.Revision() || got.Digest() != want.Digest() || got.Chain() != chain) {
			t.Errorf("revision %d, digest %s, want %d, %s", got.Revision(), got.Digest(), want.Revision(), want.Digest())
		}
		if l.First() != want.Revision()+1 {
			t.Errorf("first %d, want %d", l.First(), want.Revision()+1)
		}
		mustAppend(t, l, namespaceSet("more", fmt.Sprint("more-", round)))
		head, at := l.Head()
		if head != want.Revision()+log.Revision(round)+1 {
			t.Errorf("round %d: head %d", round, head)
		}
		if err := l.Verify(t.Context(), 1); err != nil {
			t.Error(err)
		}
		if round == 1 {
			if err := l.Snapshot(t.Context()); err != nil {
				t.Error(err)
			}
		}
		if round == 0 {
			r, err := l.History().Record(t.Context(), head)
			if err != nil || r.Chain != log.Next(chain, log.Leaf(r.Event)) || r.Chain != at {
				t.Errorf("the first record does not continue the chain: %+v, %v", r, err)
			}
		}
		closeLog(t, l)
	}
}
