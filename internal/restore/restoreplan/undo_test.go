package restoreplan_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

type history struct{ *genhistory.History }

func everyKind(t *testing.T, seed uint64) history {
	t.Helper()
	h, err := genhistory.EveryKind(seed, 400)
	if err != nil {
		t.Fatal(err)
	}
	return history{h}
}

func (history) Oldest() log.Revision { return 0 }

func (h history) Record(_ context.Context, r log.Revision) (log.Record, error) {
	return h.Records[r-1], nil
}

func (h history) View(_ context.Context, r log.Revision) (fsm.View, error) { return h.Views[r], nil }

// run applies the events of a restore, and returns the state and the reason of a rejection. Between two events the
// state goes through a snapshot, and no object may change before the last one.
func run(t *testing.T, now fsm.View, r *eventpb.ObjectsRestored, partBytes int) (after fsm.View, rejected string) {
	t.Helper()
	s := fsm.Resume(now)
	for i, e := range fsm.ObjectEvents(r, partBytes) {
		if i == 1 {
			s = reread(t, s.View())
		}
		if changed := restoreplan.Changes(now, s.View()); len(changed) > 0 {
			t.Fatalf("a staged part has changed %s", changed[0].Object().Stream)
		}
		e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_RESTORER, Name: "rosa"}
		e.Origin, e.Stream = &eventpb.Origin{Cluster: genhistory.Cluster}, "restore/"+r.Restore
		e.TimeUnixNs = now.TimeNS() + 1
		b, err := log.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		record, _, err := s.Apply(b)
		if err != nil {
			t.Fatal(err)
		}
		if record.Reason != "" {
			return s.View(), record.Reason
		}
	}
	return s.View(), ""
}

func reread(t *testing.T, v fsm.View) *fsm.State {
	t.Helper()
	var file bytes.Buffer
	if err := v.WriteSnapshot(&file); err != nil {
		t.Fatal(err)
	}
	s, err := fsm.ReadSnapshot(&file)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// timeless returns the record of a row without its revisions, what pools only remember, and the health of backends.
func timeless(r *fsm.Row) proto.Message {
	if r == nil {
		return nil
	}
	m := proto.Clone(r.Message())
	fields := m.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); slices.Contains([]string{"revision", "created_revision", "allocation", "failed_by", "dead"}, string(f.Name())) {
			m.ProtoReflect().Clear(f)
		}
	}
	return m
}

func TestEveryAppliedTableHasObjects(t *testing.T) {
	for _, table := range fsm.Tables() {
		staging := slices.Contains(table.Events, log.KindSnapshotStaged)
		if table.Owner == fsm.OwnerApplied && !table.HasObjects() && !staging {
			t.Errorf("%s: people apply them, but no restore brings them back; give the table its objects", table.Name)
		}
	}
}

// A restore of all objects must give the rows of the source, and must leave facts and credentials alone.
func TestRestoreAll(t *testing.T) {
	restored := map[string]bool{}
	for seed := range uint64(4) {
		h, random := everyKind(t, seed), rand.New(rand.NewPCG(seed, 2))
		for i := range 60 {
			at := 1 + random.IntN(len(h.Records))
			now, source := h.Views[at], h.Views[random.IntN(at)]
			if _, busy := now.Staging(); busy {
				continue
			}
			name := fmt.Sprintf("seed %d, from %d to %d", seed, at, source.Revision())
			plan := restoreplan.NewPlan(now, restoreplan.Changes(now, source), restoreplan.Options{})
			after, rejected := run(t, now, plan.Event("r", source), []int{3000, 1 << 20}[i%2])
			if rejected != "" {
				t.Fatalf("%s: %s", name, rejected)
			}
			for _, c := range plan.Changes {
				restored[c.Object().Kind] = true
			}
			if left := restoreplan.Changes(after, source); len(left) != len(plan.LeftOut) {
				t.Fatalf("%s: still differ: %v\nleft out: %v", name, left, plan.LeftOut)
			}
			checkRows(t, name, now, source, after)
			if got := reread(t, after).View(); got.Digest() != after.Digest() {
				t.Fatalf("%s: the snapshot has another digest", name)
			}
		}
	}
	for _, table := range fsm.Tables() {
		if table.HasObjects() && !restored[table.Kind] {
			t.Errorf("no restore has changed %s", table.Name)
		}
	}
}

func checkRows(t *testing.T, name string, now, source, after fsm.View) {
	t.Helper()
	for d := range fsm.Diff(source, after, fsm.ObjectTables()) {
		backends := strings.HasPrefix(d.Row().Stream, "backends/")
		applied := d.Table.Owner == fsm.OwnerApplied && !d.Row().Remote &&
			!slices.Contains([]string{"cluster", "restore", "settings"}, d.Table.Kind)
		if (applied || backends) && !proto.Equal(timeless(d.Was), timeless(d.Is)) {
			t.Fatalf("%s: %s %s:\n got %v\nwant %v", name, d.Table.Kind, d.Row().Name, timeless(d.Is), timeless(d.Was))
		}
	}
	for d := range fsm.Diff(now, after, fsm.ObjectTables()) {
		comesOrGoes := d.Was == nil || d.Is == nil
		if d.Table.Owner == fsm.OwnerCredential ||
			(comesOrGoes && slices.Contains([]string{"node", "endpoint", "cluster", "name"}, d.Table.Kind)) {
			t.Fatalf("%s: it has changed %s %s", name, d.Table.Kind, d.Row().Name)
		}
	}
	for b := range after.Backends() { // a restore neither kills nor revives a machine
		onOneOwnNode := b.Node != "" && len(b.AlsoOn) == 0 && b.List.Cluster() == ""
		if onOneOwnNode && b.Dead != now.Condition(b.Node).Dead {
			t.Fatalf("%s: backend %s on node %s is dead: %t", name, b.Addr, b.Node, b.Dead)
		}
	}
	got, want := after.Settings(), source.Settings()
	got.Revision = want.Revision
	if got != want {
		t.Fatalf("%s: settings %v, want %v", name, got, want)
	}
}

// Each event must be undone by a revert that follows it, or say why not. Ten events later, a revert must be refused
// exactly if one of its objects has changed.
func TestRevertEveryEvent(t *testing.T) {
	h, refusals := everyKind(t, 5), 0
	for _, record := range h.Records {
		at, kind := record.Revision, log.PeekKind(record.Event)
		r, err := restoreplan.NewRevert(t.Context(), h, h.Views[at], restoreplan.Request{Revisions: []log.Revision{at}})
		if record.Reason != "" || restoreplan.WhyNot(kind) != "" {
			if !errors.Is(err, restoreplan.ErrRefused) {
				t.Fatalf("revision %d, %s: %v", at, kind, err)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		plan := restoreplan.NewPlan(h.Views[at], r.Changes, restoreplan.Options{})
		if _, busy := h.Views[at].Staging(); busy {
			continue
		}
		after, rejected := run(t, h.Views[at], plan.Event("r", r.Before), 1<<20)
		if left := restoreplan.Changes(after, h.Views[at-1]); rejected != "" || len(left) != len(plan.LeftOut) {
			t.Fatalf("revision %d, %s: %q, still differ: %v", at, kind, rejected, left)
		}
		later := h.Views[min(int(at)+10, len(h.Records))]
		changed := slices.ContainsFunc(r.Changes, func(c restoreplan.Change) bool {
			return !restoreplan.Same(c.From, later.Object(c.Object().Kind, c.Object().Stream))
		})
		_, err = restoreplan.NewRevert(t.Context(), h, later, restoreplan.Request{Revisions: []log.Revision{at}})
		if changed != errors.Is(err, restoreplan.ErrRefused) {
			t.Fatalf("revision %d: changed since: %t, but got %v", at, changed, err)
		}
		if _, busy := later.Staging(); !changed || busy || len(plan.LeftOut) > 0 {
			continue
		}
		// The change may also come between the plan and its event.
		refusals++
		after, rejected = run(t, later, plan.Event("r", r.Before), 1<<20)
		if !strings.Contains(rejected, "has changed in the meantime") || after.Digest() != later.Digest() {
			t.Fatalf("revision %d: a stale revert: %q", at, rejected)
		}
	}
	if refusals == 0 {
		t.Error("no revert was stale")
	}
}

// A restore that fails at its last object must leave nothing of the others.
func TestRejectedRestoreChangesNothing(t *testing.T) {
	h := everyKind(t, 1)
	for _, bad := range []*eventpb.Object{
		{Kind: "service", Stream: "service/zz/z", Value: &eventpb.Object_Namespace{Namespace: &eventpb.NamespaceSet{Name: "z"}}},
		{Kind: "edge", Stream: "zz", Value: &eventpb.Object_Edge{Edge: &eventpb.EdgeSet{}}},
		{Kind: "cluster", Stream: "zz/back", Value: &eventpb.Object_Cluster{Cluster: &eventpb.ClusterConnected{Name: "back"}}},
		{Kind: "credential", Stream: "zz"},
	} {
		now, source := h.Views[20], h.Views[3]
		r := restoreplan.NewPlan(now, restoreplan.Changes(now, source), restoreplan.Options{}).Event("r", source)
		r.Objects = append(r.Objects, bad)
		if after, rejected := run(t, now, r, 1<<20); rejected == "" || after.Digest() != now.Digest() {
			t.Errorf("%s: rejected: %q; digest %s, was %s", bad.Kind, rejected, after.Digest(), now.Digest())
		}
	}
}
