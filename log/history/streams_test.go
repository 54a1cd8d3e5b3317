package history

import (
	"fmt"
	"log/slog"
	"os"
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// streamRecords returns n records. One in ten thousand belongs to a stream of its own.
func streamRecords(t testing.TB, n int) []log.Record {
	t.Helper()
	records := make([]log.Record, n)
	chain := log.Hash{}
	for i := range records {
		stream := fmt.Sprintf("endpoint/team-%d/web-%d", i%7, i)
		if i%10_000 == 5000 {
			stream = "policy/shop/rare"
		}
		event, err := log.MarshalMessage(&eventpb.Event{Stream: stream, RequestId: fmt.Sprint("request ", i)})
		if err != nil {
			t.Fatal(err)
		}
		chain = log.Next(chain, log.Leaf(event))
		records[i] = log.Record{Revision: log.Revision(i + 1), TimeNS: int64(i), Outcome: log.OutcomeApplied, Event: event, Chain: chain}
	}
	return records
}

// A stream can be read completely without most of the other records. It can also be read
// from segments without an index or with a damaged one.
func TestReadStreams(t *testing.T) {
	const n, size = 50_000, 1 << 20
	dir := t.TempDir()
	records := streamRecords(t, n)
	files := writeRecords(t, dir, records, size)
	h := open(t, dir, size)
	look := func(first, last log.Revision, streams ...string) (found []log.Revision, calls int) {
		t.Helper()
		err := h.ReadStreams(t.Context(), first, last, streams, func(r log.Record) error {
			calls++
			if string(log.PeekStream(r.Event)) == "policy/shop/rare" {
				found = append(found, r.Revision)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return found, calls
	}
	all := func(when string, found []log.Revision) {
		t.Helper()
		if len(found) != n/10_000 || found[0] != 5001 || found[len(found)-1] != n-4999 {
			t.Errorf("%s: found %v", when, found)
		}
	}
	found, calls := look(1, n, "policy/shop/rare")
	all("plain", found)
	if calls != n {
		t.Errorf("plain: %d records were read of %d", calls, n)
	}
	packAll(t, h)
	for _, stream := range []string{"policy/shop/rare", "policy/shop", "policy"} {
		found, calls := look(1, n, stream)
		all(stream, found)
		if calls > n/2 {
			t.Errorf("%s: %d records were read of %d", stream, calls, n)
		}
	}
	if found, _ := look(5001, 15_000, "policy/shop/rare"); len(found) != 1 {
		t.Errorf("from 5001 to 15000: found %v", found)
	}
	if _, calls := look(1, n, "policy/shop/other"); calls > n/4 { // the last segment is plain
		t.Errorf("a missing stream: %d records were read", calls)
	}
	b, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)-blockHeaderSize-5] ^= 1 // a byte of the index
	if err := os.WriteFile(files[0], b, 0o600); err != nil {
		t.Fatal(err)
	}
	found, _ = look(1, n, "policy/shop/rare")
	all("damaged index", found)
}

// A history knows whether an older version began it.
func TestBounded(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, 50, 3000)
	if bounded, err := open(t, dir, 3000).Bounded(); !bounded || err != nil {
		t.Errorf("a new history: %v, %v", bounded, err)
	}
	if err := os.Remove(dir + "/" + boundedFile); err != nil {
		t.Fatal(err)
	}
	if bounded, err := open(t, dir, 3000).Bounded(); bounded || err != nil {
		t.Errorf("one of an older version: %v, %v", bounded, err)
	}
}

// If the last segment is larger than the current maximum, the next start seals it.
func TestSealLarge(t *testing.T) {
	dir := t.TempDir()
	records, _ := write(t, dir, 50, segmentSize)
	for range 2 {
		h, err := Open(dir, 1000, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		segments, err := h.Segments()
		if err != nil || len(segments) != 2 || !segments[0].Sealed || segments[0].Last != 50 {
			t.Fatalf("%+v, %v", segments, err)
		}
		sameRecords(t, read(t, h, 1, 50), records)
		closeHistory(t, h)
	}
}
