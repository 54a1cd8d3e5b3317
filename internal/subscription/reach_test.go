package subscription

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// followedAs has for each table the kinds by which readers follow its added, changed and removed rows.
var followedAs = map[string][3]string{
	"namespace":      {"namespace-set", "namespace-set", "namespace-deleted"},
	"node":           {"node-joined", "node-updated", "node-left"},
	"endpoint":       {"endpoint-created", "endpoint-updated", "endpoint-deleted"},
	"policy":         {"policy-set", "policy-set", "policy-deleted"},
	"name":           {"dns-changed", "dns-changed", "dns-changed"},
	"rewind":         {"backup-restored"},
	"credential":     {"credential-issued", "credential-issued", "credential-revoked"},
	"settings":       {"cluster-configured", "cluster-configured"},
	"upgrade":        {"upgrade-finished", "upgrade-finished"},
	"corrections":    {"corrections-enabled", "corrections-enabled"},
	"service":        {"service-set", "service-set", "service-deleted"},
	"backend-list":   {"backends-changed", "backends-changed", "backends-deleted"},
	"backend":        {"backends-changed", "backends-changed", "backends-changed"},
	"cluster":        {"cluster-connected", "cluster-connected", "cluster-disconnected"},
	"cluster-report": {"cluster-changed", "cluster-changed", "cluster-changed"},
	"export":         {"service-exported", "service-exported", "service-unexported"},
	"assertion":      {"assertion-set", "assertion-set", "assertion-deleted"},
	"edge":           {"edge-set", "edge-set", "edge-deleted"},
	"condition":      {"node-assessed", "node-assessed", "node-assessed"},
	"l2-owner":       {"addresses-moved", "addresses-moved", "addresses-moved"},
}

// followers returns the filters of those who must learn that an event has changed a row.
func followers(r log.Record, d fsm.Difference) (all []*varvev1.Filter) {
	row, own := d.Row(), string(log.PeekStream(r.Event))
	stream := cmp.Or(row.Stream,
		map[string]string{"name": "dns", "rewind": "backup", "backend": "backends", "backend-list": "backends"}[d.Table.Kind])
	if stream == "" {
		return nil // no event is about identities
	}
	folder, _, _ := strings.Cut(stream, "/")
	all = []*varvev1.Filter{{StreamPrefixes: []string{stream}}, {StreamPrefixes: []string{folder + "/"}}}
	if slices.Contains(d.Table.Events, log.PeekKind(r.Event)) && (row.Stream == "" || row.Stream == own) {
		return all // the event is about this row, and has its own kind
	}
	kind := followedAs[d.Table.Kind][1]
	switch {
	case row.Remote:
		kind = "cluster-changed"
	case d.Was == nil:
		kind = followedAs[d.Table.Kind][0]
	case d.Is == nil:
		kind = followedAs[d.Table.Kind][2]
	}
	return append(all, &varvev1.Filter{Kinds: []string{kind}}, &varvev1.Filter{Kinds: []string{kind}, StreamPrefixes: []string{stream}})
}

// The states before and after each event say what it has changed.
func TestAFilterMissesNoChange(t *testing.T) {
	missed := map[string]bool{}
	for seed := range uint64(6) {
		h, err := genhistory.EveryKind(seed, 1000)
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range h.Records {
			for d := range fsm.Diff(h.Views[i], h.Views[i+1], fsm.ObjectTables()) {
				for _, filter := range followers(r, d) {
					key := fmt.Sprint(log.PeekKind(r.Event), d.Table.Kind)
					if err := delivers(filter, r); err != nil && !missed[key] {
						missed[key] = true
						t.Errorf("seed %d, revision %d: %s changes %s %s, but with {%v}: %v",
							seed, r.Revision, log.PeekKind(r.Event), d.Table.Kind, d.Row().Name, filter, err)
					}
				}
			}
		}
	}
}

// Programs rely on the kind of each record that their filter returns.
func TestRelatedEventsComeOnlyOnRequest(t *testing.T) {
	h, err := genhistory.EveryKind(1, 100)
	if err != nil {
		t.Fatal(err)
	}
	byKind, _ := NewFilter(&varvev1.Filter{Kinds: []string{"credential-revoked"}})
	for _, r := range h.Records {
		kind := log.PeekKind(r.Event)
		if m, err := byKind.Keep(context.Background(), r); err != nil || (m != nil) != (kind == log.KindCredentialRevoked) {
			t.Fatalf("%s in %s: kept %t, %v", kind, log.PeekStream(r.Event), m != nil, err)
		}
	}
}

// delivers returns an error unless a reader of related events gets the record, also through the history's index of streams.
func delivers(filter *varvev1.Filter, r log.Record) error {
	filter.Related = true
	f, err := NewFilter(filter)
	if err != nil {
		return err
	}
	if m, err := f.Keep(context.Background(), r); m == nil {
		return cmp.Or(err, fmt.Errorf("revision %d is left out", r.Revision))
	}
	own := string(log.PeekStream(r.Event))
	if read := f.Streams(); read != nil && !slices.ContainsFunc(read, func(s string) bool { return inStream(own, s) }) {
		return fmt.Errorf("only %v are read", read)
	}
	return nil
}

func TestAFilterLeavesOutWhatCannotMatter(t *testing.T) {
	record := func(outcome log.Outcome, e *eventpb.Event) log.Record {
		var err error
		e.Stream, err = log.StreamOf(e)
		if err != nil {
			t.Fatal(err)
		}
		b, err := log.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		return log.Record{Outcome: outcome, Event: b}
	}
	namespace := record(log.OutcomeApplied,
		&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "shop"}}})
	rejected := namespace
	rejected.Outcome = log.OutcomeRejected
	revert := record(log.OutcomeApplied, &eventpb.Event{Payload: &eventpb.Event_ObjectsRestored{ObjectsRestored: &eventpb.ObjectsRestored{
		Restore: "r", Objects: []*eventpb.Object{{Kind: "policy", Stream: "policy/np/shop/web"}},
	}}})
	staged := record(log.OutcomeApplied, &eventpb.Event{
		Payload: &eventpb.Event_ObjectsRestored{ObjectsRestored: &eventpb.ObjectsRestored{Restore: "r", Parts: 1}},
	})
	for i, tt := range []struct {
		record log.Record
		filter *varvev1.Filter
		want   bool
	}{
		{namespace, &varvev1.Filter{StreamPrefixes: []string{"endpoint/shop/web"}}, true},
		{namespace, &varvev1.Filter{StreamPrefixes: []string{"endpoint/shop/web"}, Actors: []string{"anna"}}, false},
		{namespace, &varvev1.Filter{StreamPrefixes: []string{"endpoint/shop-2", "policy"}}, false},
		{namespace, &varvev1.Filter{Kinds: []string{"endpoint-created"}}, false},
		{rejected, &varvev1.Filter{StreamPrefixes: []string{"endpoint/shop/web"}}, false},
		{rejected, &varvev1.Filter{StreamPrefixes: []string{"namespace"}}, true},
		{revert, &varvev1.Filter{StreamPrefixes: []string{"policy/np/shop/web"}}, true},
		{revert, &varvev1.Filter{StreamPrefixes: []string{"policy/np/shop/db", "namespace"}}, false},
		{staged, &varvev1.Filter{StreamPrefixes: []string{"policy/np/shop/db"}}, true},
		{staged, &varvev1.Filter{StreamPrefixes: []string{"endpoint/shop/web"}}, true},
		{staged, &varvev1.Filter{StreamPrefixes: []string{"note"}}, false},
	} {
		if err := delivers(tt.filter, tt.record); (err == nil) != tt.want {
			t.Errorf("case %d, {%v}: %v; want it delivered: %v", i, tt.filter, err, tt.want)
		}
	}
}

func TestEachRestoredTableHasItsFolder(t *testing.T) {
	h, err := genhistory.EveryKind(1, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, view := range h.Views {
		for d := range fsm.Diff(fsm.View{}, view, slices.DeleteFunc(fsm.Tables(), func(t *fsm.Table) bool { return !t.HasObjects() })) {
			row, folder := d.Row(), objectKinds[d.Table.Kind].folder
			misplaced := row.Stream != "" && !row.Remote && !inStream(row.Stream, folder)
			if folder == "" || misplaced {
				t.Fatalf("stream %s of table %s is not in %q; correct objectFolders", row.Stream, d.Table.Kind, folder)
			}
		}
	}
}
