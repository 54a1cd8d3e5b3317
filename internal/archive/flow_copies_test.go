package archive

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/x/owned"
	"github.com/varve-net/varve/log"
)

// copiesKit has voters, of which those in up answer. Only the node "member" is still in the cluster.
type copiesKit struct {
	*flowKit
	up    []CopyHolder
	all   VoterFlows
	limit int64
}

func newCopiesKit(t *testing.T) *copiesKit {
	k := &copiesKit{flowKit: newFlowKit(t), limit: 1 << 30}
	k.all.Holders = func() []CopyHolder { return k.up }
	return k
}

func (k *copiesKit) voter() (c *FlowCopies) {
	c = OpenCopies(CopiesConfig{
		StateDir: k.t.TempDir(),
		MaxAge:   k.MaxAge,
		Changed:  k.Changed,
		Others: func() []CopyHolder {
			return slices.DeleteFunc(slices.Clone(k.up), func(h CopyHolder) bool { return h == c })
		},
		IsMember: func(node string) bool { return node == "member" },
		Limit:    func(int64) (int64, error) { return k.limit, nil },
	})
	c.now = k.now
	return c
}

// send sends the next summaries of the node w to some voters.
func (k *copiesKit) send(count int, each time.Duration, to ...CopyHolder) (span FlowSpan) {
	k.up = to
	for range count {
		var err error
		span, err = k.all.Add(k.t.Context(), "w", k.pass(each, 1))
		must(k.t, err)
	}
	return span
}

func (k *copiesKit) wantFlows(store FlowStore, count uint64) {
	k.t.Helper()
	r, err := OpenFlows(k.t.Context(), store, "w")
	must(k.t, err)
	k.has(r, map[log.Revision]uint64{1: count})
}

func (k *copiesKit) fetch(c *FlowCopies, from ...CopyHolder) {
	k.t.Helper()
	k.up = from
	_, err := c.Fetch(k.t.Context())
	must(k.t, err)
}

func TestAVoterGetsTheCopiesThatItMissed(t *testing.T) {
	k := newCopiesKit(t)
	a, b, c := k.voter(), k.voter(), k.voter()
	k.send(2, day, a)
	k.send(3, time.Minute, a, b)
	k.send(mergeCount, time.Minute, a)
	k.up = []CopyHolder{b, a}
	k.wantFlows(&k.all, 5+mergeCount)
	k.send(1, time.Minute, a, b)
	k.fetch(b, a)
	k.fetch(c, b)
	k.wantFlows(c, 6+mergeCount)

	others, err := owned.State.Others(c.quota.dir)
	if err != nil || len(others) > 0 {
		t.Errorf("package owned does not know %v: %v", others, err)
	}
	k.clock = k.clock.Add(2 * k.MaxAge)
	must(t, c.Sweep(t.Context()))
	k.fetch(c, b)
	if nodes, _ := c.Nodes(t.Context()); len(nodes) > 0 {
		t.Errorf("expired copies of %v stay", nodes)
	}
}

func TestANodeSendsAgainWhatOnlyALostVoterHad(t *testing.T) {
	k := newCopiesKit(t)
	a, b := k.voter(), k.voter()
	both := k.send(1, time.Minute, a, b)
	k.send(1, time.Minute, a)
	if got := k.send(1, time.Minute, b); got != both {
		t.Fatalf("the voter has skipped a summary: %v, want %v", got, both)
	}
	k.clock = time.Unix(0, both.ToNS)
	k.send(3, 40*time.Second, b)
	k.fetch(a, b)
	k.wantFlows(a, 4)
}

// oldVoter is one of release 560ccace.
type oldVoter struct{ CopyHolder }

func (oldVoter) List(context.Context, string) (map[string]int64, error) { return nil, ErrNoCopies }
func (oldVoter) Get(context.Context, string, string) ([]byte, error)    { return nil, ErrNoCopies }

func TestReadersPassOverDamagedCopiesAndOldVoters(t *testing.T) {
	k := newCopiesKit(t)
	a, b := k.voter(), k.voter()
	k.send(1, time.Minute, a, b)
	sizes, _ := a.List(t.Context(), "w")
	for name, size := range sizes {
		must(t, os.WriteFile(filepath.Join(a.quota.path("w"), name), make([]byte, size), 0o600))
	}
	k.up = []CopyHolder{oldVoter{}, a, b}
	k.wantFlows(&k.all, 1)
	k.up = k.up[:1]
	if sizes, err := k.all.List(t.Context(), "w"); err != nil || len(sizes) > 0 {
		t.Errorf("an old voter has %v: %v", sizes, err)
	}
}

func TestCopiesOfMembersAreDeletedFirst(t *testing.T) {
	k := newCopiesKit(t)
	a, b := k.voter(), k.voter()
	k.send(2, day, a, b)
	for range 4 {
		_, err := b.Add(t.Context(), "member", k.pass(2*day, 1))
		must(t, err)
	}
	k.fetch(a, b)
	for _, want := range []struct{ room, left, member int }{{5, 2, 2}, {3, 1, 1}, {0, 0, 0}} {
		k.limit = int64(want.room) * minFileBytes
		must(t, a.Trim(t.Context()))
		k.fetch(a, b) // it must not bring them back
		left, _ := a.List(t.Context(), "w")
		member, _ := a.List(t.Context(), "member")
		if len(left) != want.left || len(member) != want.member {
			t.Errorf("got %d and %d objects, want %+v", len(left), len(member), want)
		}
	}
	if _, err := a.Add(t.Context(), "w", k.pass(day, 1)); !errors.Is(err, errNoRoom) {
		t.Errorf("without room: %v", err)
	}
}
