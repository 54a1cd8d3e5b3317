package witnesses

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

// A key signs only when the log has it, and the last head is stored when the agent ends.
func TestHeadsAreSignedWithTheKeyInTheLog(t *testing.T) {
	l, facts := testlog.Open(t)
	dir := t.TempDir()
	witnesses, err := OpenWitnesses(dir, filepath.Join(t.TempDir(), "outside"))
	if err != nil {
		t.Fatal(err)
	}
	s := &Signer{
		SigningKeys: OpenKeys(dir, cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, slog.New(slog.DiscardHandler)),
		Sync:        l.History().SyncTo, Witnesses: witnesses,
		Hold: func(_ context.Context, f func(fsm.View, *projections.Tables) error) error { return f(l.View(), nil) },
	}
	joined := testlog.Joined(1)
	if !s.AddPublicKey(l.View(), joined.GetNodeJoined(), false) {
		t.Fatal("the first key is not new")
	}
	if err := s.PromoteNextKey(l.View()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Head(t.Context()); !errors.Is(err, errNoKey) {
		t.Errorf("before the log has the key: %v", err)
	}
	revision, err := facts.Append(t.Context(), testlog.Actor, joined)
	if err := errors.Join(err, s.PromoteNextKey(l.View())); err != nil {
		t.Fatal(err)
	}
	for _, tables := range []*projections.Tables{{Revision: revision}, {Revision: revision, Locked: make([]projections.Locked, 1)}} {
		row := &projections.PolicyRow{}
		tables.Policy, _ = projections.PolicyMap.Table([]*projections.PolicyRow{row}) // one row is no duplicate
		locked := Signer{SigningKeys: s.SigningKeys, Hold: func(_ context.Context, f func(fsm.View, *projections.Tables) error) error {
			return f(l.View(), tables)
		}}
		if h, err := locked.Head(t.Context()); err != nil || h.InForce.IsZero() != (len(tables.Locked) > 0) {
			t.Errorf("the head with %d locked endpoints: %v, %v", len(tables.Locked), h, err)
		}
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if err := s.Run(ended); err != nil || len(witnesses) != 2 {
		t.Fatal(err, witnesses)
	}
	for name, w := range witnesses {
		if heads := w.Heads(); len(heads) != 1 || heads[0].Revision != revision || !bytes.Equal(heads[0].Key[:], joined.GetNodeJoined().Key) {
			t.Errorf("%s has %v", name, heads)
		}
	}
}

func TestEventsPayForTheHashOfALargeState(t *testing.T) {
	state := fsm.New("test")
	events := testevent.Writer{T: t, Cluster: "test", State: state}
	for i := range smallState + 1 {
		if i == 2 && !isStateDue(state.View(), 1) {
			t.Error("a head of a small state lacks its hash")
		}
		events.Admin(&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: fmt.Sprint("n", i)}}})
	}
	v := state.View()
	for hashed, want := range map[log.Revision]bool{0: true, v.Revision() - 400: true, v.Revision() - 10: false} {
		if got := isStateDue(v, hashed); got != want {
			t.Errorf("%d events after the last hash: %t", v.Revision()-hashed, got)
		}
	}
}
