package archive

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/witness"
)

// testNode has a log in memory.
type testNode struct {
	*memlog.Log
	t   *testing.T
	key ed25519.PrivateKey
}

func emptyNode(t *testing.T) *testNode {
	_, key, _ := ed25519.GenerateKey(nil)
	return &testNode{Log: memlog.New(t, "test"), t: t, key: key}
}

func newNode(t *testing.T) *testNode { return emptyNode(t).join() }

func (n *testNode) join() *testNode {
	return n.append(eventpb.Role_ROLE_NODE, testevent.Node("n1", func(j *eventpb.NodeJoined) { j.Key = n.key.Public().(ed25519.PublicKey) }))
}

func (n *testNode) append(role eventpb.Role, e *eventpb.Event) *testNode {
	n.t.Helper()
	e.TimeUnixNs = time.Now().UnixNano()
	n.Must(role, "n1", e)
	return n
}

// grow appends events that no other log has.
func (n *testNode) grow(events int) *testNode {
	for range events {
		set := &eventpb.NamespaceSet{Name: "shop", Labels: map[string]string{"random": rand.Text()}}
		n.append(eventpb.Role_ROLE_ADMIN, &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}})
	}
	return n
}

func (n *testNode) recover(epoch uint64) *testNode {
	e := &eventpb.ClusterRecovered{Epoch: epoch, Node: "n1", Revision: uint64(n.View().Revision())}
	return n.append(eventpb.Role_ROLE_ADMIN, &eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: e}})
}

// upTo returns another node, which has the log up to a revision.
func (n *testNode) upTo(revision log.Revision) *testNode {
	return &testNode{Log: n.UpTo(revision), t: n.t, key: n.key}
}

func (n *testNode) dropUpTo(revision log.Revision) {
	clear(n.Snapshots)
	n.Checkpoint(n.Views[revision])
	n.DropUpTo(revision)
}

func (n *testNode) writer(a *Archive) *Writer {
	return &Writer{
		Archive: a, Node: "n1", Past: past.New(past.Config{Log: n, Cluster: "test", Checkpoints: n}), View: n.View,
		Leads: func() bool { return true }, Interval: DefaultInterval, Logger: slog.New(slog.DiscardHandler),
		Head: func(context.Context) (*witness.Head, error) {
			h := past.HeadOf(n.View())
			h.Node = "n1"
			return h.Sign(n.key)
		},
	}
}

// write is one round of a node that has just become the leader.
func (n *testNode) write(a *Archive) error {
	_, err := n.writer(a).Round(n.t.Context(), true)
	return err
}

func (n *testNode) mustWrite(a *Archive) *testNode {
	n.t.Helper()
	must(n.t, n.write(a))
	return n
}

// round is one round of a leader that must succeed. It returns the text of the check.
func round(t *testing.T, w *Writer) string {
	t.Helper()
	for more := true; more; {
		var err error
		more, err = w.Round(t.Context(), true)
		must(t, err)
	}
	text, err := w.Check(t.Context())
	must(t, err)
	return text
}

// isIn checks that readers and a new cluster get this log from an archive.
func (n *testNode) isIn(a *Archive) *Copy {
	t := n.t
	t.Helper()
	c, p := download(t, a)
	if len(c.Damage) > 0 {
		t.Fatal(c.Damage)
	}
	v, err := p.Verify(t.Context(), p.History, p.Newest())
	if must(t, err); v.Chain != n.View().Chain() || v.Digest != n.View().Digest() {
		t.Fatalf("the archive has a log up to revision %d, which is not that of the node, up to %d", v.Last, n.View().Revision())
	}
	if len(c.Heads) == 0 {
		t.Fatal("the archive has no signed head")
	}
	for _, line := range c.Heads {
		h, err := witness.Parse(line)
		must(t, err)
		must(t, p.CheckHead(t.Context(), n.View(), h))
	}
	asked := openReader(t, a).Past()
	for at := range n.View().Revision() + 1 {
		if v, err := asked.ViewOnce(t.Context(), at); err != nil || v.Chain() != n.Views[at].Chain() {
			t.Fatalf("a reader gets another state at revision %d: %v", at, err)
		}
	}
	newest, err := a.Newest(t.Context())
	if must(t, err); newest.State.View().Chain() != n.View().Chain() || newest.State.View().Digest() != n.View().Digest() {
		t.Fatalf("a new cluster would continue another log, at revision %d", newest.State.View().Revision())
	}
	return c
}

func download(t *testing.T, a *Archive) (*Copy, *past.Archive) {
	t.Helper()
	c, err := a.Download(t.Context())
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	p, err := past.OpenArchive(t.Context(), c.Dir, slog.New(slog.DiscardHandler))
	must(t, err)
	return c, p
}

func open(t *testing.T, location string) *Archive {
	t.Helper()
	a, err := Open(location)
	must(t, err)
	return a
}

// files returns the paths of the objects of a kind in a folder, sorted.
func files(t *testing.T, dir, kind string) []string {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(dir, root, "*", "*."+kind))
	must(t, err)
	return all
}

func flipBit(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	b[len(b)/2] ^= 1
	must(t, os.WriteFile(path, b, 0o600))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func says(t *testing.T, got any, words ...string) {
	t.Helper()
	for _, want := range words {
		if text := fmt.Sprint(got); !strings.Contains(text, want) {
			t.Fatalf("%q does not say %q", text, want)
		}
	}
}

// hooked is a store that calls a function before each request. An error of it is the answer.
type hooked struct {
	store
	before func(action string) error
}

func withHook(a *Archive, before func(action string) error) *Archive {
	return &Archive{location: a.location, root: a.root, store: hooked{a.store, before}}
}

func (h hooked) list(ctx context.Context, after string) (map[string]entry, error) {
	if err := h.before("list"); err != nil {
		return nil, err
	}
	return h.store.list(ctx, after)
}

func (h hooked) get(ctx context.Context, key string) ([]byte, error) {
	if err := h.before("get"); err != nil {
		return nil, err
	}
	return h.store.get(ctx, key)
}

func (h hooked) put(ctx context.Context, key string, data []byte) error {
	if err := h.before("put"); err != nil {
		return err
	}
	return h.store.put(ctx, key, data)
}

func (h hooked) remove(ctx context.Context, key string) error {
	if err := h.before("remove"); err != nil {
		return err
	}
	return h.store.remove(ctx, key)
}
