package history

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/log"
)

// withGaps returns a history of 500 records that lacks 101 to 200 and 201 to 300, as two snapshots in a row leave it.
func withGaps(t *testing.T) (*History, []log.Record) {
	t.Helper()
	records := chainOf(1, 500, log.Hash{})
	h := open(t, t.TempDir(), 1<<20)
	h.AwaitGaps(0)
	err := errors.Join(h.Append(records[:100]), h.Skip(200, records[199].Chain), h.Skip(300, records[299].Chain), h.Append(records[300:]))
	if err != nil {
		t.Fatal(err)
	}
	return h, records
}

func bounds(all []Lost) (text string) {
	for _, l := range all {
		text += fmt.Sprintf("[%d %d]", l.First, l.Last)
	}
	return text
}

func fillGaps(t *testing.T, h *History, records []log.Record) {
	t.Helper()
	for gaps := h.Gaps(); len(gaps) > 0; gaps = h.Gaps() {
		first, last := gaps[0].First, gaps[0].Last
		if err := h.Insert(first, last, records[first-2].Chain, give(records[first-1:last])); err != nil {
			t.Fatal(err)
		}
	}
}

func TestGapsAreKnownAfterARestart(t *testing.T) {
	h, records := withGaps(t)
	closeHistory(t, h)
	h = open(t, h.dir, 1<<20)
	if got := bounds(h.Lost()); got != "[101 200][201 300]" {
		t.Errorf("lost: %s", got)
	}
	if err := h.Check(t.Context()); err != nil { // it joins the two
		t.Fatal(err)
	}
	fillGaps(t, h, records)
	for range 2 {
		if err := h.Verify(t.Context(), 1); err != nil || len(h.Lost()) > 0 {
			t.Errorf("%v, lost: %s", err, bounds(h.Lost()))
		}
		closeHistory(t, h)
		h = open(t, h.dir, 1<<20)
	}
	if kept, _ := filepath.Glob(filepath.Join(h.dir, "*"+damagedSuffix)); len(kept) > 0 {
		t.Errorf("nothing was damaged, but there is %v", kept)
	}
}

func TestAGapIsLostOnlyWhenNobodyHasIt(t *testing.T) {
	h, _ := withGaps(t)
	h.AwaitGaps(200)
	if lost, awaited := bounds(h.Lost()), bounds(h.Awaited()); lost != "[101 200]" || awaited != "[201 300]" {
		t.Errorf("lost %s, awaited %s", lost, awaited)
	}
	for revision, awaited := range map[log.Revision]bool{101: false, 200: false, 201: true, 300: true} {
		if _, err := h.Record(t.Context(), revision); !errors.Is(err, log.ErrCorrupt) || errors.Is(err, ErrNotFetched) != awaited {
			t.Errorf("revision %d: %v", revision, err)
		}
	}
	segments, err := h.Segments()
	firstTwoDamaged := err == nil && segments[0].Damaged && segments[1].Damaged
	if !firstTwoDamaged || segments[2].Damaged {
		t.Errorf("a segment with a gap cannot be packed, but: %+v, %v", segments, err)
	}
}

func TestAReaderGoesOnThroughAGapThatIsFilledMeanwhile(t *testing.T) {
	h, records := withGaps(t)
	read := 0
	err := h.Read(t.Context(), 1, 500, func(log.Record) error {
		read++
		if read == 50 {
			fillGaps(t, h, records)
		}
		return nil
	})
	if err != nil || read != 500 {
		t.Errorf("read %d records: %v", read, err)
	}
}

func TestAReaderNoticesRetention(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, 500, 10_000)
	h := open(t, dir, 10_000)
	if err := h.Read(t.Context(), 1, 500, func(log.Record) error { return h.DropBefore(400) }); !errors.Is(err, log.ErrCompacted) {
		t.Errorf("the read ended with %v", err)
	}
}

func TestDamageInTheMiddleOfAFileIsAGapToItsEnd(t *testing.T) {
	for _, packed := range []bool{false, true} {
		dir := t.TempDir()
		records, files := write(t, dir, 3000, 200_000)
		h := open(t, dir, 200_000)
		segments, err := h.Segments()
		if err == nil && packed {
			err = h.Pack(segments[1].First)
		}
		if err != nil {
			t.Fatal(err)
		}
		closeHistory(t, h)
		damaged, err := os.ReadFile(files[1])
		if err != nil {
			t.Fatal(err)
		}
		damaged[len(damaged)*2/3] ^= 1
		if err := os.WriteFile(files[1], damaged, 0o600); err != nil {
			t.Fatal(err)
		}
		h = open(t, dir, 200_000)
		if err := h.Check(t.Context()); err != nil || len(h.Lost()) != 1 {
			t.Fatalf("%v, lost: %s", err, bounds(h.Lost()))
		}
		fillGaps(t, h, records)
		for range 2 {
			if err := errors.Join(h.Pack(segments[1].First), h.Verify(t.Context(), 1)); err != nil || len(h.Lost()) > 0 {
				t.Errorf("packed %v: %v, lost: %s", packed, err, bounds(h.Lost()))
			}
			closeHistory(t, h)
			h = open(t, dir, 200_000)
		}
		if kept, err := os.ReadFile(files[1] + damagedSuffix); !bytes.Equal(kept, damaged) {
			t.Errorf("packed %v: the damaged file was not kept: %v", packed, err)
		}
	}
}
