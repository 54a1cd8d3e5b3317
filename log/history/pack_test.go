package history

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// packAll packs every sealed segment.
func packAll(t testing.TB, h *History) {
	t.Helper()
	segments, err := h.Segments()
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range segments {
		if s.Sealed {
			if err := h.Pack(s.First); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func sameRecords(t testing.TB, got, want []log.Record) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%d records, want %d", len(got), len(want))
	}
	for i := range want {
		if !equal(&got[i], &want[i]) {
			t.Fatalf("got %+v, want %+v", got[i], want[i])
		}
	}
}

// A packed history has the same records, can be appended to, and can be opened again. A
// reader that is running does not notice.
func TestPack(t *testing.T) {
	dir := t.TempDir()
	records, files := write(t, dir, 3000, 20_000)
	h := open(t, dir, 20_000)
	under, err := h.Cursor(1)
	if err != nil {
		t.Fatal(err)
	}
	defer under.Close()
	for want := range 500 {
		if r, err := under.Next(); err != nil || !equal(&r, &records[want]) {
			t.Fatalf("%+v, %v", r, err)
		}
	}
	packAll(t, h)
	for want := 500; want < 3000; want++ {
		if r, err := under.Next(); err != nil || !equal(&r, &records[want]) {
			t.Fatalf("packed under a reader: %+v, %v", r, err)
		}
	}
	check := func(when string, h *History, n int) {
		t.Helper()
		for _, r := range [][2]log.Revision{{1, 3000}, {1, 1}, {1499, 1502}, {777, 1200}, {2990, 9999}} {
			sameRecords(t, read(t, h, r[0], r[1]), records[r[0]-1:min(int(r[1]), n)])
		}
		if err := h.Verify(t.Context(), 1); err != nil {
			t.Errorf("%s: %v", when, err)
		}
	}
	check("packed", h, 3000)
	more := chainOf(3001, 100, records[2999].Chain)
	if err := h.Append(more); err != nil {
		t.Fatal(err)
	}
	records = append(records, more...)
	closeHistory(t, h)

	if err := os.WriteFile(files[1]+durable.Unfinished, []byte("of a crash"), 0o600); err != nil {
		t.Fatal(err)
	}
	again := open(t, dir, 20_000)
	check("opened again", again, 3100)
	if _, err := os.Stat(files[1] + durable.Unfinished); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("an unfinished file is left: %v", err)
	}
	segments, err := again.Segments()
	if err != nil || !segments[0].Packed || segments[len(segments)-1].Packed {
		t.Errorf("%+v, %v", segments, err)
	}

	// The last file is packed if a crash came before the first record after it.
	closeHistory(t, again)
	last := segments[len(segments)-1]
	if err := os.Remove(filepath.Join(dir, segmentName(last.First))); err != nil {
		t.Fatal(err)
	}
	third := open(t, dir, 20_000)
	if at, chain := third.Last(); at != last.First-1 || chain != records[at-1].Chain {
		t.Fatalf("last %d, want %d", at, last.First-1)
	}
	if err := third.Append(records[last.First-1:]); err != nil {
		t.Fatal(err)
	}
	check("after a lost segment", third, 3100)
}

// Reading works between the moment when Pack has replaced a file and the moment when it
// updates the segment.
func TestReadBesidePack(t *testing.T) {
	dir := t.TempDir()
	records, _ := write(t, dir, 3000, 20_000)
	h := open(t, dir, 20_000)
	before := slices.Clone(h.segments)
	packAll(t, h)
	h.segments = before
	for _, from := range []int{0, 1, 700, 2999} {
		c, err := h.Cursor(log.Revision(from + 1))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		for want := from; want < len(records); want++ {
			if r, err := c.Next(); err != nil || !equal(&r, &records[want]) {
				t.Fatalf("from %d: record %d: %+v, %v", from, want, r, err)
			}
		}
	}
}

// Verify reports damage in a packed segment with its revision. Only the damaged block
// cannot be read.
func TestPackedDamage(t *testing.T) {
	dir := t.TempDir()
	h := open(t, dir, 1<<20)
	records := chainOf(1, 6000, log.Hash{})
	for i := 0; i < len(records); i += 1000 {
		if err := h.Append(records[i : i+1000]); err != nil {
			t.Fatal(err)
		}
	}
	h.segmentSize = 1
	if err := h.Append(chainOf(6001, 1, records[5999].Chain)); err != nil {
		t.Fatal(err)
	}
	packAll(t, h)
	closeHistory(t, h)
	path := filepath.Join(dir, segmentName(1))
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for offset := headerSize; offset < len(whole)-blockHeaderSize; offset += 1999 {
		bad := bytes.Clone(whole)
		bad[offset] ^= 0x20
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		h, err := Open(dir, 0, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		err = h.Verify(t.Context(), 1)
		corrupt, ok := errors.AsType[*log.CorruptError](err)
		if !ok || corrupt.Revision == 0 || !strings.Contains(corrupt.What, path) {
			t.Fatalf("offset %d: %v", offset, err)
		}
		lost := 0
		for revision := log.Revision(1); revision <= 6001; revision += 50 {
			r, err := h.Record(t.Context(), revision)
			if err != nil {
				lost++
			} else if revision <= 6000 && !equal(&r, &records[revision-1]) {
				t.Fatalf("offset %d: revision %d has changed", offset, revision)
			}
		}
		if lost == 0 || lost > 20 {
			t.Fatalf("offset %d: %d of 121 records are lost", offset, lost)
		}
		closeHistory(t, h)
	}
}

// If the header of a sealed segment is damaged, all others can still be read.
func TestDamagedHeaderHidesItsSegmentAlone(t *testing.T) {
	dir := t.TempDir()
	records, files := write(t, dir, 300, 3000)
	b, err := os.ReadFile(files[1])
	if err != nil {
		t.Fatal(err)
	}
	b[20] ^= 1
	if err := os.WriteFile(files[1], b, 0o600); err != nil {
		t.Fatal(err)
	}
	second, _ := parseName(filepath.Base(files[1]))
	third, _ := parseName(filepath.Base(files[2]))
	h := open(t, dir, 3000)
	sameRecords(t, read(t, h, 1, second-1), records[:second-1])
	sameRecords(t, read(t, h, third, 300), records[third-1:])
	err = h.Read(t.Context(), second-1, third, func(log.Record) error { return nil })
	if corrupt, ok := errors.AsType[*log.CorruptError](err); !ok || corrupt.Revision != second {
		t.Errorf("%v, want the damage at %d", err, second)
	}
	if err := h.Pack(second); !errors.Is(err, log.ErrCorrupt) {
		t.Errorf("pack: %v", err)
	}
}

func TestDropBefore(t *testing.T) {
	dir := t.TempDir()
	records, files := write(t, dir, 300, 3000)
	h := open(t, dir, 3000)
	third, _ := parseName(filepath.Base(files[2]))
	for _, at := range []log.Revision{5, third - 1, third + 10} {
		if err := h.WriteCheckpoint(at, func(w io.Writer) error { _, err := fmt.Fprint(w, at); return err }); err != nil {
			t.Fatal(err)
		}
	}
	if err := h.DropBefore(third + 3); err != nil {
		t.Fatal(err)
	}
	for _, h := range []*History{h, func() *History { closeHistory(t, h); return open(t, dir, 3000) }()} {
		if h.First() != third {
			t.Errorf("first %d, want %d", h.First(), third)
		}
		if got := fmt.Sprint(h.Checkpoints()); got != fmt.Sprintf("[%d %d]", third-1, third+10) {
			t.Errorf("checkpoints %s", got)
		}
	}
	h = open(t, dir, 3000)
	sameRecords(t, read(t, h, third, 300), records[third-1:])
	if err := h.Read(t.Context(), third-1, 300, nil); !errors.Is(err, log.ErrCompacted) {
		t.Errorf("before the first: %v", err)
	}
	if err := h.Verify(t.Context(), 1); err != nil {
		t.Error(err)
	}
	if err := h.DropBefore(10_000); err != nil || h.First() > 300 {
		t.Errorf("everything: first %d, %v; the last segment stays", h.First(), err)
	}
}

// The maintenance of a history and its writer can write the same checkpoint at the same
// time.
func TestCheckpointsOfOneRevisionAtOnce(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, 10, segmentSize)
	h := open(t, dir, segmentSize)
	content := strings.Repeat("state", 1<<16)
	var writers sync.WaitGroup
	for range 8 {
		writers.Go(func() {
			if err := h.WriteCheckpoint(7, func(w io.Writer) error { _, err := io.WriteString(w, content); return err }); err != nil {
				t.Error(err)
			}
		})
	}
	writers.Wait()
	r, err := h.OpenCheckpoint(7)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || string(got) != content {
		t.Errorf("%d bytes of %d: %v", len(got), len(content), err)
	}
}

func TestCheckpoint(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, 10, segmentSize)
	h := open(t, dir, segmentSize)
	content := strings.Repeat("state ", 100_000)
	if err := h.WriteCheckpoint(7, func(w io.Writer) error { _, err := io.WriteString(w, content); return err }); err != nil {
		t.Fatal(err)
	}
	failed := errors.New("failed")
	if err := h.WriteCheckpoint(8, func(w io.Writer) error { _, _ = io.WriteString(w, content); return failed }); !errors.Is(err, failed) {
		t.Errorf("%v", err)
	}
	closeHistory(t, h)
	h = open(t, dir, segmentSize)
	if got := fmt.Sprint(h.Checkpoints()); got != "[7]" {
		t.Errorf("checkpoints %s", got)
	}
	readAll := func() (string, error) {
		r, err := h.OpenCheckpoint(7)
		if err != nil {
			return "", err
		}
		defer r.Close()
		b, err := io.ReadAll(r)
		return string(b), err
	}
	if got, err := readAll(); got != content || err != nil {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	path := filepath.Join(dir, checkpointName(7))
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for i := range b {
		bad := bytes.Clone(b)
		bad[i] ^= 0x40
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readAll(); err == nil && got != content {
			t.Fatalf("byte %d: different bytes, but no error", i)
		}
	}
	if err := h.RemoveCheckpoint(7); err != nil || len(h.Checkpoints()) != 0 {
		t.Error(h.Checkpoints(), err)
	}
	if left, err := filepath.Glob(filepath.Join(dir, "*"+checkpointSuffix+"*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// export writes records[from:], with the state "state" before them. keep selects the
// records that are complete in the export.
func export(t testing.TB, records []log.Record, from int, keep func(log.Record) bool) []byte {
	t.Helper()
	var out bytes.Buffer
	before, last := log.Hash{}, records[len(records)-1]
	if from > 0 {
		before = records[from-1].Chain
	}
	e, err := NewExporter(&out, &eventpb.ArchiveHeader{
		Cluster: "c", First: uint64(from) + 1, Last: uint64(last.Revision), Chain: last.Chain[:],
	}, before)
	if err != nil {
		t.Fatal(err)
	}
	if from > 0 {
		if err := e.State(func(w io.Writer) error { _, err := io.WriteString(w, strings.Repeat("state", 50_000)); return err }); err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range records[from:] {
		if err := e.Add(r, keep(r)); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func openBytes(t testing.TB, b []byte) (*History, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "export")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return OpenFile(path, slog.New(slog.DiscardHandler))
}

func all(log.Record) bool { return true }

func TestExport(t *testing.T) {
	records := chainOf(1, 3000, log.Hash{})
	for _, from := range []int{0, 1, 1500} {
		h, err := openBytes(t, export(t, records, from, all))
		if err != nil {
			t.Fatal(err)
		}
		if last, chain := h.Last(); last != 3000 || chain != records[2999].Chain || h.First() != log.Revision(from+1) || h.Exported().Cluster != "c" {
			t.Errorf("first %d, last %d, %v", h.First(), last, h.Exported())
		}
		sameRecords(t, read(t, h, h.First(), 3000), records[from:])
		if err := h.Verify(t.Context(), 1); err != nil {
			t.Error(err)
		}
		if from == 0 {
			continue
		}
		r, err := h.OpenCheckpoint(h.Checkpoints()[0])
		if err != nil {
			t.Fatal(err)
		}
		state, err := io.ReadAll(r)
		if string(state) != strings.Repeat("state", 50_000) || err != nil || h.Checkpoints()[0] != log.Revision(from) {
			t.Errorf("state of %v: %d bytes, %v", h.Checkpoints(), len(state), err)
		}
		r.Close()
	}
}

// The chain of a filtered export can be verified, although it contains only the selected
// records.
func TestFilteredExport(t *testing.T) {
	records := chainOf(1, 3000, log.Hash{})
	h, err := openBytes(t, export(t, records, 0, func(r log.Record) bool { return r.Revision%3 == 0 }))
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Verify(t.Context(), 1); err != nil {
		t.Error(err)
	}
	for _, revision := range []log.Revision{1, 3, 1499, 1500} {
		r, err := h.Record(t.Context(), revision)
		switch {
		case revision%3 != 0 && !errors.Is(err, ErrLeftOut):
			t.Errorf("revision %d: %v", revision, err)
		case revision%3 == 0 && (err != nil || !equal(&r, &records[revision-1])):
			t.Errorf("revision %d: %+v, %v", revision, r, err)
		}
	}
}

// If an export is cut anywhere or any bit is flipped, it cannot be opened, or Verify
// reports the place.
func TestExportDamage(t *testing.T) {
	records := chainOf(1, 2000, log.Hash{})
	whole := export(t, records, 700, all)
	for n := 0; n < len(whole); n += 127 {
		flipped := bytes.Clone(whole)
		flipped[n] ^= 0x08
		if n >= 12 && n < 16 || n >= 60 && n < headerSize {
			flipped = whole[:len(whole)-1] // these bytes are not used
		}
		for what, b := range map[string][]byte{"cut": whole[:n], "flipped": flipped} {
			h, err := openBytes(t, b)
			if err == nil {
				err = h.Verify(t.Context(), 1)
			}
			if err == nil && len(h.Checkpoints()) > 0 {
				// The only other possible damage is in the state, which its reader checks.
				r, openErr := h.OpenCheckpoint(700)
				if openErr != nil {
					t.Fatalf("%s at %d: %v", what, n, openErr)
				}
				_, err = io.ReadAll(r)
				r.Close()
			}
			if !errors.Is(err, log.ErrCorrupt) {
				t.Fatalf("%s at %d of %d: %v", what, n, len(whole), err)
			}
		}
	}
}

// A file with more bytes after its end mark is not accepted.
func TestExportFollowed(t *testing.T) {
	records := chainOf(1, 2000, log.Hash{})
	for what, more := range map[string][]byte{"a byte": {0}, "another file": export(t, records, 0, all)} {
		h, err := openBytes(t, append(export(t, records, 700, all), more...))
		if err == nil {
			err = h.Verify(t.Context(), 1)
		}
		if !errors.Is(err, log.ErrCorrupt) || !errors.Is(h.Damage(), log.ErrCorrupt) {
			t.Errorf("%s follows: %v, damage %v", what, err, h.Damage())
		}
	}
}

// If a file opens and Verify accepts it, its records follow each other up to the last revision. Without changes, they
// are those that were exported.
func FuzzOpenFile(f *testing.F) {
	records := chainOf(1, 50, log.Hash{})
	seeds := [][]byte{export(f, records, 0, all), export(f, records, 20, func(r log.Record) bool { return r.Revision%2 == 0 })}
	for _, seed := range seeds {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		unchanged := slices.ContainsFunc(seeds, func(seed []byte) bool { return bytes.Equal(seed, content) })
		h, err := openBytes(t, content)
		if err == nil {
			defer h.Close()
			err = h.Verify(t.Context(), 1)
		}
		if err != nil {
			if unchanged {
				t.Fatalf("an export is refused: %v", err)
			}
			return
		}
		last, chain := h.Last()
		at := h.First() - 1
		err = h.ReadPresent(t.Context(), h.First(), last, func(r log.Record) error {
			if r.Revision <= at || r.Revision > last || r.Revision == last && r.Chain != chain {
				t.Errorf("revision %d with chain %s after %d; the last is %d with chain %s", r.Revision, r.Chain, at, last, chain)
			}
			if at = r.Revision; unchanged && !equal(&r, &records[at-1]) {
				t.Errorf("got %+v, want %+v", r, records[at-1])
			}
			return nil
		})
		if err != nil || unchanged && at != 50 {
			t.Errorf("a verified file can be read up to revision %d of %d: %v", at, last, err)
		}
		for _, at := range h.Checkpoints() {
			r, err := h.OpenCheckpoint(at)
			if err == nil {
				_, err = io.Copy(io.Discard, r)
				r.Close()
			}
			if err != nil && (unchanged || !errors.Is(err, log.ErrCorrupt)) {
				t.Errorf("the state at revision %d: %v", at, err)
			}
		}
	})
}
