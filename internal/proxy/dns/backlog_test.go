package dns

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf"
)

// memoryJournal is a journal whose writes fail while err is set.
type memoryJournal struct {
	records [][]byte
	err     error
}

func (j *memoryJournal) Last() uint64 { return uint64(len(j.records)) }

func (j *memoryJournal) Append(records ...[]byte) (uint64, error) {
	if j.err == nil {
		j.records = append(j.records, records...)
	}
	return 0, j.err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newPin(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	_, err := bpf.MountBPFFS(dir)
	must(t, err)
	t.Cleanup(func() { must(t, bpf.UnmountBPFFS(dir)) })
	return filepath.Join(dir, "backlog")
}

// open returns a paused backlog, and what it logs.
func open(t *testing.T, j Journal, pin string, salvaged bool) (*Backlog, *bytes.Buffer) {
	t.Helper()
	var logged bytes.Buffer
	b, err := OpenBacklog(j, pin, salvaged, slog.New(slog.NewTextHandler(&logged, nil)))
	must(t, err)
	t.Cleanup(func() { must(t, b.Close()) })
	return b, &logged
}

func promise(b *Backlog, record []byte) error {
	_, err := b.Add([][]byte{record}, [][]byte{record})
	return err
}

func TestARingIsAQueue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := ringIn(make([]byte, 128), nil)
		var want [][]byte
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				records := rapid.SliceOfN(rapid.SliceOfN(rapid.Byte(), 0, 40), 1, 3).Draw(t, "records")
				all := slices.Concat(want, records)
				fits := size(all)+lengthSize*len(all) <= len(r.data)
				if r.add(records) != fits {
					t.Fatalf("they fit: %t", fits)
				}
				if fits {
					want = all
				}
			},
			"free": func(t *rapid.T) {
				n := rapid.IntRange(0, len(want)).Draw(t, "n")
				r.head.Add(uint64(size(want[:n]) + lengthSize*n))
				want = want[n:]
			},
			"": func(t *rapid.T) {
				if got, ok := r.records(); !ok || !slices.EqualFunc(got, want, bytes.Equal) {
					t.Fatalf("%v, want %v", got, want)
				}
			},
		})
	})
}

func TestTheBacklogHasABound(t *testing.T) {
	for name, add := range map[string]func(*Backlog, []byte) error{
		"responses": promise,
		"others":    func(b *Backlog, r []byte) error { _, err := b.Add([][]byte{r}, nil); return err },
	} {
		j := new(memoryJournal)
		b, logged := open(t, j, newPin(t), false)
		record, taken := make([]byte, 1<<16), 0
		for ; taken <= maxBytes/len(record) && add(b, record) == nil; taken++ {
		}
		if !errors.Is(b.Err(), ErrFull) || !strings.Contains(logged.String(), "level=ERROR") {
			t.Errorf("%s: %d taken, %v, %s", name, taken, b.Err(), logged)
		}
		must(t, errors.Join(b.Flush(), b.Err(), add(b, record)))
		if len(j.records) != taken {
			t.Errorf("%s: %d of %d were written", name, len(j.records), taken)
		}
	}
}

func TestAFailedWriteIsReportedAndLosesNothing(t *testing.T) {
	j := &memoryJournal{err: errors.New("no space")}
	b, logged := open(t, j, newPin(t), false)
	must(t, promise(b, []byte("a")))
	for _, err := range []error{b.Flush(), b.Err(), promise(b, []byte("b"))} {
		if !errors.Is(err, j.err) || !strings.Contains(logged.String(), "no space") {
			t.Errorf("%v, logged: %s", err, logged)
		}
	}
	j.err = nil
	must(t, errors.Join(b.Flush(), b.Err(), promise(b, []byte("c")), b.Flush()))
	if got := string(bytes.Join(j.records, nil)); got != "ac" {
		t.Errorf("the journal has %q", got)
	}
}

func TestTheNextProcessTakesOnlyTheRingOfItsJournal(t *testing.T) {
	for name, c := range map[string]struct {
		last     int
		salvaged bool
		want     string
	}{
		"killed before the write":     {last: 1, want: "bc"},
		"killed during the sync":      {last: 3, want: "bc"},
		"the journal was removed":     {last: 0},
		"an older release ran since":  {last: 4},
		"the journal has new numbers": {last: 9, salvaged: true, want: "bc"},
	} {
		pin := newPin(t)
		b, _ := open(t, new(memoryJournal), pin, false)
		must(t, promise(b, []byte("a")))
		must(t, os.Remove(pin)) // the next write pins it again
		must(t, errors.Join(b.Flush(), promise(b, []byte("b")), promise(b, []byte("c")), b.Close()))
		b, logged := open(t, &memoryJournal{records: make([][]byte, c.last)}, pin, c.salvaged)
		first, records := b.Waiting()
		if got := string(bytes.Join(records, nil)); got != c.want || first != uint64(c.last)+1 || (logged.Len() > 0) != (got == "") {
			t.Errorf("%s: %q from %d, want %q; logged: %s", name, got, first, c.want, logged)
		}
	}
}

func TestResponsesGoOnWithoutAPin(t *testing.T) {
	j := new(memoryJournal)
	b, logged := open(t, j, filepath.Join(newPin(t), "missing", "backlog"), false)
	must(t, errors.Join(promise(b, []byte("a")), b.Flush()))
	if len(j.records) != 1 || !strings.Contains(logged.String(), "--bpf-root") {
		t.Errorf("%d records; logged: %s", len(j.records), logged)
	}
}
