package sqltable

import (
	"bytes"
	"io"
	"slices"
	"testing"

	"github.com/parquet-go/parquet-go"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

type buffer struct{ bytes.Buffer }

func (*buffer) Close() error { return nil }

func eventsOf(t *testing.T, records []*varvev1.Record) (rows []Event, size int) {
	var files []*buffer
	w := NewWriter(func(File) (io.WriteCloser, error) {
		files = append(files, new(buffer))
		return files[len(files)-1], nil
	})
	for _, r := range records {
		must(t, w.AddEvent(r))
	}
	must(t, w.Close())
	for _, f := range files {
		more, err := parquet.Read[Event](bytes.NewReader(f.Bytes()), int64(f.Len()))
		must(t, err)
		rows, size = append(rows, more...), size+f.Len()
	}
	return rows, size
}

func TestARestoreHasARowForEachObject(t *testing.T) {
	t.Parallel()
	h, err := genhistory.EveryKind(1, 1000)
	must(t, err)
	var records []*varvev1.Record
	for _, r := range h.Records {
		m, err := subscription.Complete(t.Context(), nil, r) // as from an archive alone
		must(t, err)
		records = append(records, m)
	}
	rows, _ := eventsOf(t, records)
	for i, r := range records {
		for _, o := range slices.Concat(h.Views[i].StagedObjects(), r.Event.GetObjectsRestored().GetObjects()) {
			isRow := func(row Event) bool {
				return row.Revision == int64(r.Revision) && row.Stream == o.Stream && (row.Payload == "") == (o.Value == nil)
			}
			restores := r.Event.GetObjectsRestored() != nil && r.Outcome == varvev1.Outcome_OUTCOME_APPLIED
			if restores && !slices.ContainsFunc(rows, isRow) {
				t.Fatalf("revision %d has no row for %s", r.Revision, o.Stream)
			}
		}
	}
	own := slices.DeleteFunc(slices.Clone(rows), func(row Event) bool { return row.Chain == "" })
	if len(own) != len(records) || len(own) == len(rows) {
		t.Errorf("%d records give %d rows, %d with a chain value", len(records), len(rows), len(own))
	}
}

func TestTheEventsAreSmallerThanTheirJSON(t *testing.T) {
	t.Parallel()
	var records []*varvev1.Record
	asJSON := 0
	for i := range 200 {
		note := &eventpb.Note{Stream: "deploy", Json: string(bytes.Repeat([]byte{'a' + byte(i%26)}, 20_000))}
		r := &varvev1.Record{Revision: uint64(i + 1), Event: &eventpb.Event{Payload: &eventpb.Event_Note{Note: note}}}
		text, err := pbjson.Marshal(r)
		must(t, err)
		records, asJSON = append(records, r), asJSON+len(text)
	}
	if _, size := eventsOf(t, records); size > asJSON/10 {
		t.Errorf("%d bytes, and %d as JSON", size, asJSON)
	}
}
