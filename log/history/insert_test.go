package history

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

func give(records []log.Record) func(func(log.Record) error) error {
	return func(add func(log.Record) error) error {
		for _, r := range records {
			if err := add(r); err != nil {
				return err
			}
		}
		return nil
	}
}

// A history that began in the middle can grow at both ends until it is complete.
func TestInsertInFront(t *testing.T) {
	dir := t.TempDir()
	records := chainOf(1, 1000, log.Hash{})
	h := open(t, dir, 20_000)
	if err := h.Begin(600, records[599].Chain); err != nil {
		t.Fatal(err)
	}
	if err := h.Insert(301, 600, records[299].Chain, give(records[300:600])); err != nil {
		t.Fatal(err)
	}
	if err := h.Append(records[600:800]); err != nil {
		t.Fatal(err)
	}
	sameRecords(t, read(t, h, 301, 800), records[300:800])
	if err := h.Insert(1, 300, log.Hash{}, give(records[:300])); err != nil {
		t.Fatal(err)
	}
	if err := h.Append(records[800:]); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := h.Verify(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		sameRecords(t, read(t, h, 1, 1000), records)
		if lost := h.Lost(); len(lost) != 0 {
			t.Fatalf("lost: %v", lost)
		}
		closeHistory(t, h)
		h = open(t, dir, 20_000)
	}
	closeHistory(t, h)
}

// Records that a snapshot skipped are restored in several parts.
func TestInsertWhereRecordsAreLost(t *testing.T) {
	dir := t.TempDir()
	records := chainOf(1, 900, log.Hash{})
	h := open(t, dir, 20_000)
	if err := h.Append(records[:300]); err != nil {
		t.Fatal(err)
	}
	if err := h.Skip(600, records[599].Chain); err != nil {
		t.Fatal(err)
	}
	if err := h.Append(records[600:]); err != nil {
		t.Fatal(err)
	}
	if err := h.Insert(501, 600, records[499].Chain, give(records[500:600])); err != nil {
		t.Fatal(err)
	}
	if lost := h.Lost(); len(lost) != 1 || lost[0].First != 301 || lost[0].Last != 500 {
		t.Fatalf("lost: %v", lost)
	}
	if err := h.Insert(301, 500, records[299].Chain, give(records[300:500])); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := h.Check(t.Context()); err != nil || len(h.Lost()) != 0 {
			t.Fatalf("%v, lost: %v", err, h.Lost())
		}
		sameRecords(t, read(t, h, 1, 900), records)
		closeHistory(t, h)
		h = open(t, dir, 20_000)
	}
	closeHistory(t, h)
}

// Records that do not fit between the existing ones leave no trace, and neither does a
// crash while they are written.
func TestInsertRefuses(t *testing.T) {
	dir := t.TempDir()
	records := chainOf(1, 300, log.Hash{})
	other := chainOf(1, 300, log.Hash{1})
	h := open(t, dir, 20_000)
	if err := h.Begin(200, records[199].Chain); err != nil {
		t.Fatal(err)
	}
	if err := h.Append(records[200:]); err != nil {
		t.Fatal(err)
	}
	for name, given := range map[string][]log.Record{
		"another log": other[100:200], "one missing": append(records[100:150:150], records[151:200]...),
		"too few": records[100:199], "none": nil,
	} {
		before := records[99].Chain
		if name == "another log" {
			before = other[99].Chain
		}
		if err := h.Insert(101, 200, before, give(given)); !errors.Is(err, log.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := h.Insert(101, 199, records[99].Chain, give(records[100:199])); err == nil {
		t.Error("inserted records without a segment after them")
	}
	if h.First() != 201 {
		t.Errorf("first is %d", h.First())
	}
	closeHistory(t, h)
	half := filepath.Join(dir, segmentName(101)+durable.Unfinished)
	if err := os.WriteFile(half, []byte(magic), 0o600); err != nil {
		t.Fatal(err)
	}
	h = open(t, dir, 20_000)
	defer closeHistory(t, h)
	sameRecords(t, read(t, h, 201, 300), records[200:])
}

func TestBlocksOutsideOfFiles(t *testing.T) {
	records := chainOf(5, 70, log.Hash{7})
	var e BlockEncoder
	b := slices.Clone(e.Encode(log.Hash{7}, records[:30]))
	b = append(b, e.Encode(records[29].Chain, records[30:])...)
	var got []log.Record
	for rest := b; len(rest) > 0; {
		part, after, err := DecodeBlock(rest)
		if err != nil {
			t.Fatal(err)
		}
		got, rest = append(got, part...), after
	}
	sameRecords(t, got, records)
	for i := range b {
		cut := b[:i]
		if _, rest, err := DecodeBlock(cut); err == nil && len(rest) == len(cut) {
			t.Fatalf("%d bytes decode", i)
		}
	}
	for _, i := range []int{0, 4, 20, 60, blockHeaderSize + 3} {
		b[i] ^= 1
		if _, _, err := DecodeBlock(b); !errors.Is(err, log.ErrCorrupt) {
			t.Errorf("byte %d: %v", i, err)
		}
		b[i] ^= 1
	}
}
