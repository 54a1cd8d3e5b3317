package fsm_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func history(t *testing.T, seed uint64) *genhistory.History {
	t.Helper()
	h, err := genhistory.EveryKind(seed, 400)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func fileOf(t *testing.T, v fsm.View) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := v.WriteSnapshot(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func differs(was, is fsm.View, tables ...*fsm.Table) bool {
	for range fsm.Diff(was, is, tables) {
		return true
	}
	return false
}

func TestEveryFieldOfTheStateIsDescribed(t *testing.T) {
	views := append(history(t, 1).Views, fsm.ViewWithForgottenStreams(t))
	for _, field := range fsm.StateFields() {
		i := slices.IndexFunc(views, func(v fsm.View) bool { return differs(v, v.Without(field), fsm.Tables()...) })
		if i < 0 {
			t.Errorf("tables.%s: no diff shows it; add it to tableList, and its events to genhistory.EveryKind", field)
			continue
		}
		with, without := views[i], views[i].Without(field)
		if slices.Equal(with.TableHashes(), without.TableHashes()) {
			t.Errorf("tables.%s: no signed hash covers it", field)
		}
		if bytes.Equal(fileOf(t, with), fileOf(t, without)) {
			t.Errorf("tables.%s: a snapshot lacks it", field)
		}
		read, err := fsm.ReadSnapshot(bytes.NewReader(fileOf(t, with)))
		if err != nil || differs(with, read.View(), fsm.Tables()...) {
			t.Errorf("tables.%s: a snapshot does not bring it back: %v", field, err)
		}
	}
}

func TestEveryKindOfEventHasOneTable(t *testing.T) {
	tableOf, names := map[log.Kind]*fsm.Table{}, map[string]bool{}
	for _, table := range fsm.Tables() {
		if _, err := log.ParseKind(table.Kind); err == nil || names[table.Kind] {
			t.Errorf("%s: another table or a kind of event has this name", table.Kind)
		}
		names[table.Kind] = true
		for _, kind := range table.Events {
			if other := tableOf[kind]; other != nil {
				t.Errorf("%s: belongs to %s and to %s", kind, other.Name, table.Name)
			}
			tableOf[kind] = table
		}
	}
	shown := map[log.Kind]bool{}
	for seed := uint64(0); seed < 20 && len(shown) < len(log.Kinds()); seed++ { // a restore in one event leaves its table as it is
		h := history(t, seed)
		for i, r := range h.Records {
			if kind := log.PeekKind(r.Event); tableOf[kind] != nil && differs(h.Views[i], h.Views[i+1], tableOf[kind]) {
				shown[kind] = true
			}
		}
	}
	for _, kind := range log.Kinds() {
		if !shown[kind] {
			t.Errorf("%s: add it to Events of the table that it changes", kind)
		}
	}
}

// simpleRows reads the rows from a snapshot, by kind and name. It leaves out the bookkeeping and the notes.
func simpleRows(t *testing.T, v fsm.View) map[string]string {
	t.Helper()
	file := fileOf(t, v)[8:]
	next := func(m proto.Message) bool {
		size, n := binary.Uvarint(file)
		if err := proto.Unmarshal(file[n+4:][:size], m); err != nil {
			t.Fatal(err)
		}
		file = file[n+4:][size:]
		return size > 0
	}
	rows := map[string]string{}
	add := func(m proto.Message, format string, args ...any) {
		b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		rows[fmt.Sprintf(format, args...)] += string(b)
	}
	header := new(eventpb.SnapshotHeader)
	next(header)
	for _, c := range header.Corrections {
		add(c, "corrections cluster")
	}
	for _, b := range header.SetBacks {
		add(b, "time cluster")
	}
	if header.Rotation != nil {
		add(header.Rotation, "ca cluster")
	}
	if header.Upgrade != nil {
		add(header.Upgrade, "upgrade cluster")
	}
	if header.Recovery != nil {
		add(header.Recovery, "recovery cluster")
	}
	for r := new(eventpb.SnapshotRecord); next(r); {
		if n := r.GetNode(); n != nil {
			n.JournalSeq, n.DnsSeq, n.NextEndpointId = 0, 0, 0
		}
		if name := simpleName(t, r); name != "" {
			add(r, "%s", name)
		}
	}
	return rows
}

func simpleName(t *testing.T, r *eventpb.SnapshotRecord) string {
	ref := func(r interface {
		GetNamespace() string
		GetName() string
	},
	) string {
		return r.GetNamespace() + "/" + r.GetName()
	}
	addr := func(b []byte) string {
		a, _ := netip.AddrFromSlice(b)
		return a.String()
	}
	switch r := r.Record.(type) {
	case *eventpb.SnapshotRecord_Namespace:
		return "namespace " + r.Namespace.Set.Name
	case *eventpb.SnapshotRecord_Node:
		return "node " + r.Node.Joined.Name
	case *eventpb.SnapshotRecord_Identity:
		return fmt.Sprint("identity ", r.Identity.Id)
	case *eventpb.SnapshotRecord_Endpoint:
		return "endpoint " + ref(r.Endpoint.Created.Ref)
	case *eventpb.SnapshotRecord_RemoteEndpoint:
		return "endpoint " + ref(r.RemoteEndpoint.Endpoint.Ref)
	case *eventpb.SnapshotRecord_Policy:
		name, _ := policy.RefFromPB(r.Policy.Set.Ref)
		return "policy " + name.String()
	case *eventpb.SnapshotRecord_Name:
		return "name " + ref(r.Name.Ref) + " " + r.Name.Name
	case *eventpb.SnapshotRecord_Part:
		return "restore " + r.Part.Staged.Restore
	case *eventpb.SnapshotRecord_Rewind:
		return fmt.Sprint("rewind ", r.Rewind.Revision)
	case *eventpb.SnapshotRecord_Credential:
		return "credential " + r.Credential.Issued.Id
	case *eventpb.SnapshotRecord_Settings:
		return "settings cluster"
	case *eventpb.SnapshotRecord_Service:
		return "service " + ref(r.Service.Set.Ref)
	case *eventpb.SnapshotRecord_Backends:
		return "backend-list " + ref(r.Backends.Ref)
	case *eventpb.SnapshotRecord_Backend:
		return "backend " + ref(r.Backend.Ref) + " " + addr(r.Backend.Backend.Address)
	case *eventpb.SnapshotRecord_Workload:
		return "workload " + ref(r.Workload.Set.Ref)
	case *eventpb.SnapshotRecord_Cluster:
		return "cluster " + r.Cluster.Connected.Name
	case *eventpb.SnapshotRecord_Assertion:
		return "assertion " + ref(r.Assertion.Set.Ref)
	case *eventpb.SnapshotRecord_Export:
		return "export " + strings.TrimPrefix(r.Export.Cluster+"/"+ref(r.Export.Export.Service.Ref), "/")
	case *eventpb.SnapshotRecord_Group:
		return "group file:" + r.Group.Group.Group.GetFileGroup().Name
	case *eventpb.SnapshotRecord_Edge:
		return "edge " + log.EdgeKindName(r.Edge.Set.Ref.Kind) + "/" + r.Edge.Set.Ref.Name
	case *eventpb.SnapshotRecord_Condition:
		return "condition " + r.Condition.Assessed.Name
	case *eventpb.SnapshotRecord_PolicySettings:
		return "policy-settings cluster"
	case *eventpb.SnapshotRecord_Member:
		return "member " + r.Member.Stream
	case *eventpb.SnapshotRecord_Announcer:
		return "l2-owner " + addr(r.Announcer.Address)
	case *eventpb.SnapshotRecord_Request, *eventpb.SnapshotRecord_Session, *eventpb.SnapshotRecord_Note:
	default:
		t.Fatalf("%T: name it here", r)
	}
	return ""
}

// Diff names exactly the rows in which two snapshots differ, and is empty exactly if the digests are equal.
func TestDiffAgainstSnapshots(t *testing.T) {
	var views []fsm.View
	for seed := range uint64(3) {
		views = append(views, history(t, seed).Views...)
	}
	rows := make([]map[string]string, len(views))
	for i, v := range views {
		rows[i] = simpleRows(t, v)
	}
	check := func(a, b int) {
		if got, want := differs(views[a], views[b], fsm.Tables()...), views[a].Digest() != views[b].Digest(); got != want {
			t.Fatalf("views %d and %d: the diff has rows: %t; the digests differ: %t", a, b, got, want)
		}
		want, got := map[string]string{}, map[string]string{}
		for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(rows[a])), maps.Keys(rows[b])) {
			if was, is := rows[a][name], rows[b][name]; was != is {
				want[name] = fmt.Sprint(was != "", is != "")
			}
		}
		for d := range fsm.Diff(views[a], views[b], fsm.ObjectTables()) {
			got[strings.TrimSuffix(d.Table.Kind, "-report")+" "+d.Row().Name] = fmt.Sprint(d.Was != nil, d.Is != nil)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("views %d and %d (-snapshots +diff):\n%s", a, b, diff)
		}
	}
	random := rand.New(rand.NewPCG(1, 1))
	for i := 1; i < len(views); i++ {
		check(i-1, i)
		check(i, i)
		check(i, random.IntN(len(views)))
	}
}

func TestRowsHaveTheirCountAndStream(t *testing.T) {
	h := history(t, 2)
	streams := map[string]bool{"": true}
	for i, r := range h.Records {
		streams[string(log.PeekStream(r.Event))] = true
		v := h.Views[i+1]
		for _, table := range fsm.ObjectTables() {
			counted := map[bool]int{}
			for d := range fsm.Diff(fsm.View{}, v, []*fsm.Table{table}) {
				counted[d.Is.Remote]++
				if !streams[d.Is.Stream] && v.StreamRevision(d.Is.Stream) == 0 {
					t.Fatalf("revision %d: %s %s: no event has the stream %s", r.Revision, table.Kind, d.Is.Name, d.Is.Stream)
				}
			}
			if own, remote := table.Count(v); own != counted[false] || remote != counted[true] {
				t.Fatalf("revision %d: %s: Count is %d and %d, but the rows are %v", r.Revision, table.Name, own, remote, counted)
			}
		}
	}
}
