package policies

import (
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The log must have a group's members from its file. If the file cannot be read, the last members must stay.
func TestFollowerKeepsTheLastAnswer(t *testing.T) {
	b := memlog.New(t, "default")
	file := filepath.Join(t.TempDir(), "groups.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f := GroupFollower{Log: b, Cluster: "default", Node: "n1", File: GroupFile{file}, Logger: slog.New(slog.DiscardHandler)}
	g := &policy.Group{File: "db"}
	set := &eventpb.PolicySet{
		Ref: &eventpb.PolicyRef{Kind: policy.KindCiliumNetworkPolicy, Namespace: "default", Name: "out"},
		Specs: []*eventpb.PolicySpec{{
			Subject:           &eventpb.Selector{Requirements: []*eventpb.Requirement{{Key: "k8s:io.kubernetes.pod.namespace", Operator: eventpb.Requirement_IN, Values: []string{"default"}}}},
			DefaultDenyEgress: true, Egress: []*eventpb.Rule{{Peers: []*eventpb.Peer{g.PB()}}},
		}},
	}
	if err := f.append(t.Context(), &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: set}}); err != nil {
		t.Fatal(err)
	}
	look := func(what, machine, addr string, failing bool, changes int) {
		t.Helper()
		before := len(b.Records)
		f.refreshDue(t.Context(), map[string]time.Time{})
		got, ok := b.View().Group(g.ID())
		if !ok {
			t.Fatalf("%s: the group is not in the log", what)
		}
		m, _ := got.Member(netip.MustParseAddr(addr))
		if m.Machine != machine || (got.Failure != "") != failing || len(b.Records)-before != changes {
			t.Errorf("%s: %+v after %d changes, want %q at %s, failing: %v, after %d", what, got, len(b.Records)-before, machine, addr, failing, changes)
		}
	}
	look("no file", "", "192.0.2.1", true, 1)
	write("db: {db-1: [192.0.2.1]}")
	look("a file", "db-1", "192.0.2.1", false, 1)
	look("the same", "db-1", "192.0.2.1", false, 0)
	write("db: {db-1: [")
	look("a broken one", "db-1", "192.0.2.1", true, 1)
	look("still broken", "db-1", "192.0.2.1", true, 0)
	write("db: {db-1: [192.0.2.1]}")
	look("mended", "db-1", "192.0.2.1", false, 1)
	write("db: {db-2: [192.0.2.2]}")
	look("another machine", "db-2", "192.0.2.2", false, 1)
	if err := f.append(t.Context(), &eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: set.Ref}}}); err != nil {
		t.Fatal(err)
	}
	f.refreshDue(t.Context(), map[string]time.Time{})
	if _, ok := b.View().Group(g.ID()); ok {
		t.Error("a group that no policy names stays")
	}
}

func TestLargeChangesAreSeveralEvents(t *testing.T) {
	b := memlog.New(t, "default")
	now, a := map[netip.Addr]string{}, netip.MustParseAddr("10.0.0.1")
	for range maxMembers + 1 {
		now[a] = "i-1"
		a = a.Next()
	}
	if all := groupChanges(b.View(), &policy.Group{Region: "eu"}, now, nil); len(all) != 2 || len(all[1].Members) != 1 {
		t.Errorf("%d events", len(all))
	}
	if all := groupChanges(b.View(), &policy.Group{Region: "eu"}, nil, errors.New("line\nbreak")); len(all) != 1 ||
		all[0].Failure != "line break" {
		t.Errorf("%v", all)
	}
}
