package flows

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/varve-net/varve/bpf/abi"
)

// clock is a wall clock that tests set.
type clock struct{ ns int64 }

func (c *clock) now() time.Time { return time.Unix(0, c.ns) }

type testStore struct {
	*Store
	t     *testing.T
	clock *clock
	lost  *uint64
}

func openStore(t *testing.T, dir string, clock *clock, change func(*Config)) *testStore {
	t.Helper()
	lost := new(uint64)
	cfg := Config{Dir: dir, Logger: slog.New(slog.DiscardHandler), now: clock.now, Lost: func() (uint64, error) { return *lost, nil }}
	if change != nil {
		change(&cfg)
	}
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return &testStore{s, t, clock, lost}
}

// flow returns flow number n, seen now.
func (s *testStore) flow(n int) Flow {
	return Flow{
		Key: Key{
			Src: netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)}), Dst: netip.MustParseAddr("fd00::1"), SrcName: fmt.Sprintf("default/p%d", n), SrcIdentity: 300,
			DstIdentity: 2, Protocol: 6, Port: 443, Verdict: Dropped, Reason: abi.PolicyDefaultDeny, Direction: abi.Egress, Row: 0xfedcba9876543210,
		},
		Rules:   []string{"cnp/default/a egress[0]", "cnp/default/b egress[1]"},
		FirstNS: s.clock.ns, LastNS: s.clock.ns, Count: 1, FirstRevision: 7, LastRevision: 7,
	}
}

func (s *testStore) pass(d time.Duration) { s.clock.ns += int64(d) }

// all returns what the store reports for a period, as text.
func (s *testStore) all(from, to int64) string {
	s.t.Helper()
	var b strings.Builder
	sec := func(ns int64) string { return time.Duration(ns).String() }
	err := s.Read(s.t.Context(), from, to, func(f *Flow) error {
		fmt.Fprintf(&b, "%s %s-%s x%d\n", f.SrcName, sec(f.FirstNS), sec(f.LastNS), f.Count)
		return nil
	}, func(g Gap) error {
		fmt.Fprintf(&b, "gap %s-%s lost %d overflowed %d", sec(g.FromNS), sec(g.ToNS), g.Lost, g.Overflowed)
		if g.Damaged != "" {
			b.WriteString(" damaged")
		}
		b.WriteByte('\n')
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return b.String()
}

func (s *testStore) expect(from, to int64, want string) {
	s.t.Helper()
	if diff := cmp.Diff(strings.TrimLeft(want, "\n"), s.all(from, to)); diff != "" {
		s.t.Errorf("(-want +got):\n%s", diff)
	}
}

const second = int64(time.Second)

// A reader beside the writer sees the content of the files. It changes nothing in the
// directory, and does not even cut off a torn end.
func TestReadOnly(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, nil)
	s.Observe(s.flow(1), 0)
	s.pass(time.Second)
	s.write(false)
	s.Observe(s.flow(2), 0) // in memory
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 1 {
		t.Fatalf("%v, %v", files, err)
	}
	path := filepath.Join(dir, files[0].Name())
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	torn := append(whole, whole[headerSize:len(whole)-3]...)
	if err := os.WriteFile(path, torn, 0o600); err != nil {
		t.Fatal(err)
	}

	r, err := OpenReadOnly(dir)
	if err != nil {
		t.Fatal(err)
	}
	read := testStore{r, t, c, nil}
	read.expect(100*second, 105*second, `
default/p1 1m40s-1m40s x1
gap 1m41s-1m45s lost 0 overflowed 0
`)
	if r.Now() != time.Unix(101, 0) {
		t.Errorf("the record ends at %s", r.Now())
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
	if now, err := os.ReadFile(path); err != nil || !bytes.Equal(now, torn) {
		t.Errorf("the file has changed; %v", err)
	}
	if _, err := OpenReadOnly(filepath.Join(dir, "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing folder: %v", err)
	}
}

func TestFlowsAreCountedAndKept(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, nil)
	s.Observe(s.flow(1), 0)
	s.pass(time.Second)
	s.Observe(s.flow(2), 0)
	s.pass(time.Second)
	again := s.flow(1)
	again.LastRevision = 9
	s.Observe(again, 0)
	s.expect(100*second, 102*second, `
default/p1 1m40s-1m42s x2
default/p2 1m41s-1m41s x1
`)
	s.pass(time.Second)
	s.write(false)
	s.Observe(s.flow(1), 0)
	*s.lost = 5
	s.pass(5 * time.Second)
	s.write(false)
	want := `
default/p1 1m40s-1m42s x2
default/p2 1m41s-1m41s x1
gap 1m43s-1m48s lost 5 overflowed 0
default/p1 1m43s-1m43s x1
`
	s.expect(100*second, 108*second, want)
	s.expect(101*second+1, 102*second, "default/p1 1m40s-1m42s x2\n")
	s.expect(99*second, 100*second, "gap 1m39s-1m40s lost 0 overflowed 0\ndefault/p1 1m40s-1m42s x2\n")
	s.expect(108*second, 109*second, "gap 1m48s-1m49s lost 0 overflowed 0\n")

	// The process is killed, and started again after a minute.
	s.pass(time.Minute)
	next := openStore(t, dir, c, nil)
	next.Observe(next.flow(3), 0)
	next.pass(time.Second)
	next.write(false)
	next.expect(100*second, 169*second, want+`gap 1m48s-2m48s lost 0 overflowed 0
default/p3 2m48s-2m48s x1
`)
	var kept []Flow
	if err := next.Read(t.Context(), 0, 102*second, func(f *Flow) error { kept = append(kept, *f); return nil }, nil); err != nil {
		t.Fatal(err)
	}
	first := s.flow(1)
	first.FirstNS, first.LastNS, first.LastRevision, first.Count = 100*second, 102*second, 9, 2
	if diff := cmp.Diff(first, kept[0], cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("the flow has changed (-before +after):\n%s", diff)
	}
	if st := next.Stats(); st.FromNS != 100*second || st.ToNS != 169*second || st.Segments != 1 || st.Lost != 5 || st.Bytes == 0 {
		t.Errorf("%+v", st)
	}
}

func TestIdleStoreSaysThatItWatched(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, nil)
	for range 20 {
		s.pass(5 * time.Second)
		s.write(false)
	}
	next := openStore(t, dir, c, nil)
	next.expect(100*second, 190*second, "")
	next.expect(100*second, 200*second, "gap 3m10s-3m20s lost 0 overflowed 0\n")
}

// If the file is cut at any byte, the store still reports all complete flows, and
// continues.
func TestTornEnd(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, nil)
	var ends []int64
	for n := range 3 {
		s.Observe(s.flow(n), 0)
		s.pass(5 * time.Second)
		s.write(false)
		ends = append(ends, s.segments[0].end)
	}
	path := s.segments[0].path
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for cut := range whole {
		if err := os.WriteFile(path, whole[:cut], 0o600); err != nil {
			t.Fatal(err)
		}
		want := 0
		for want < len(ends) && ends[want] <= int64(cut) {
			want++
		}
		next := openStore(t, dir, c, nil)
		next.Observe(next.flow(9), 0)
		next.write(true)
		if got := next.all(0, c.ns); strings.Count(got, "default/p") != want+1 || strings.Contains(got, "damaged") && cut > headerSize {
			t.Fatalf("cut at %d: %d flows were whole, got\n%s", cut, want, got)
		}
		for _, seg := range next.segments {
			os.Remove(seg.path)
		}
	}
}

// A flipped bit hides no earlier flow, is reported as damage, and never appears as a flow.
func TestFlippedBits(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, nil)
	for n := range 3 {
		s.Observe(s.flow(n), 0)
		s.pass(5 * time.Second)
		s.write(false)
	}
	path := s.segments[0].path
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	honest := s.all(0, c.ns)
	for at := range whole {
		bad := bytes.Clone(whole)
		bad[at] ^= 1 << (at % 8)
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		// Another segment follows without a pause, or a reader takes the end of the record for the present.
		for _, later := range []bool{true, false} {
			copied := t.TempDir()
			files := map[string][]byte{filepath.Base(path): bad}
			if later {
				files[segmentName(c.ns)] = appendHeader(nil)
			}
			for name, content := range files {
				if err := os.WriteFile(filepath.Join(copied, name), content, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			r, err := OpenReadOnly(copied)
			if err != nil {
				t.Fatal(err)
			}
			damaged := false
			err = r.Read(t.Context(), 0, r.Now().UnixNano(), func(*Flow) error { return nil }, func(g Gap) error { damaged = damaged || g.Damaged != ""; return nil })
			if writing := !later && r.segments[0].torn; err != nil || !writing && (!damaged || len(r.Damage()) != 1) {
				t.Fatalf("flipped at %d: a reader notices no damage: %v, %v", at, r.Damage(), err)
			}
		}
		next := openStore(t, dir, c, nil)
		got := next.all(0, c.ns)
		for line := range strings.Lines(got) {
			if !strings.HasPrefix(line, "gap") && !strings.Contains(honest, line) {
				t.Fatalf("flipped at %d: a flow that never was: %s", at, line)
			}
		}
		if !strings.Contains(got, "gap") {
			t.Fatalf("flipped at %d: no gap is reported:\n%s", at, got)
		}
		next.Observe(next.flow(9), 0)
		next.write(true)
		if got := next.all(0, c.ns+second); !strings.Contains(got, "default/p9") {
			t.Fatalf("flipped at %d: the store does not continue:\n%s", at, got)
		}
		for _, seg := range next.segments {
			os.Remove(seg.path)
		}
	}
}

func TestRetention(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, func(cfg *Config) { cfg.MaxBytes, cfg.MaxAge = 32<<10, time.Hour })
	for n := range 2000 {
		s.Observe(s.flow(n), 0)
		s.pass(time.Second)
		s.write(false)
	}
	st := s.Stats()
	if st.Bytes > 32<<10 || st.Bytes < 20<<10 || st.Segments < 8 {
		t.Errorf("by size: %+v", st)
	}
	if got := s.all(100*second, c.ns); !strings.HasPrefix(got, "gap 1m40s-") || !strings.Contains(got, "default/p1999 ") || strings.Contains(got, "default/p1 ") {
		t.Errorf("by size:\n%.200s", got)
	}
	s.pass(2 * time.Hour)
	s.Observe(s.flow(1), 0)
	s.write(false)
	if st := s.Stats(); st.Segments != 1 {
		t.Errorf("by age: %+v", st)
	}
}

// A container that talks to more and more addresses uses at most half of the files. The
// older flows of the others are still there.
func TestOneContainerDoesNotPushOutTheOthers(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, func(cfg *Config) { cfg.MaxBytes, cfg.MaxAge = 64<<10, 24*time.Hour })
	for n := range 600 {
		for port := range 50 {
			f := s.flow(7)
			f.Port = uint16(50*n + port)
			s.Observe(f, 7)
		}
		if n%60 == 0 {
			s.Observe(s.flow(1000+n), 8)
		}
		s.pass(time.Second)
		s.write(false)
	}
	if st := s.Stats(); st.Bytes > 64<<10 || st.Segments > 3*segmentParts {
		t.Errorf("%+v", st)
	}
	check := func(s *testStore) {
		got := s.all(100*second, c.ns)
		for n := 0; n < 600; n += 60 {
			if !strings.Contains(got, fmt.Sprintf("default/p%d ", 1000+n)) {
				t.Errorf("the flow of second %d is gone", n)
			}
		}
		if !strings.Contains(got, "default/p7 ") || !strings.Contains(got, "overflowed") {
			t.Error("no flow of the greedy container is left, or no gap is reported")
		}
	}
	check(s)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	check(openStore(t, dir, c, nil))
}

// A holder with too many distinct flows gets half of the room, and leaves the rest to
// others.
func TestTooManyDistinctFlows(t *testing.T) {
	s := openStore(t, t.TempDir(), &clock{100 * second}, nil)
	f := s.flow(1)
	for n := range maxFlows/2 + 3 {
		f.SrcIdentity = uint32(n)
		s.Observe(f, 0)
	}
	s.Observe(s.flow(2), 7)
	s.pass(time.Second)
	s.write(false)
	if got := s.all(100*second, 101*second); !strings.HasPrefix(got, "gap 1m40s-1m41s lost 0 overflowed 3\n") || !strings.Contains(got, "default/p2 ") {
		t.Errorf("%.100s", got)
	}
}

// If the disk is full, the store reports an error. When it can write again, it records a
// gap.
func TestUnwritableStore(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "flows")
	s := openStore(t, dir, &clock{100 * second}, nil)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	s.Observe(s.flow(1), 0)
	s.pass(time.Second)
	s.write(false)
	if s.Stats().Err == nil {
		t.Fatal("no error")
	}
	if err := os.Mkdir(dir, 0o750); err != nil {
		t.Fatal(err)
	}
	s.Observe(s.flow(2), 0)
	s.pass(time.Second)
	s.write(false)
	if err := s.Stats().Err; err != nil {
		t.Fatal(err)
	}
	s.expect(100*second, 102*second, `
gap 1m40s-1m42s lost 0 overflowed 1
default/p2 1m41s-1m41s x1
`)
}

func TestNewerFormatIsNotRead(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	newer := appendHeader(nil)
	newer[8]++
	copy(newer[12:], appendHeader(nil)[12:])
	if err := checkHeader(newer); err == nil {
		t.Error("a wrong checksum passes")
	}
	if err := os.WriteFile(filepath.Join(dir, segmentName(1)), newer, 0o600); err != nil {
		t.Fatal(err)
	}
	s := openStore(t, dir, c, nil)
	s.Observe(s.flow(1), 0)
	s.write(true)
	if got := s.all(50*second, c.ns); !strings.Contains(got, "damaged") || !strings.Contains(got, "default/p1") {
		t.Error(got)
	}
}

// A follower gets all stored flows first, and then all new ones, each exactly once.
func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &clock{100 * second}
		s := openStore(t, t.TempDir(), c, nil)
		s.Observe(s.flow(1), 0)
		s.pass(time.Second)
		s.write(false)
		s.Observe(s.flow(2), 0)
		ctx, stop := context.WithCancel(t.Context())
		var got []string
		done := make(chan error, 1)
		go func() {
			done <- s.Follow(ctx, 100*second, func(f *Flow) error { got = append(got, f.SrcName); return nil }, nil, func() error {
				got = append(got, "live")
				return nil
			})
		}()
		synctest.Wait()
		for n := 3; n < 6; n++ {
			s.Observe(s.flow(n), 0)
			s.write(true)
		}
		synctest.Wait()
		stop()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		if diff := cmp.Diff([]string{"default/p1", "default/p2", "live", "default/p3", "default/p4", "default/p5"}, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}

func TestRunWritesAtTheEnd(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, nil)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { s.Run(ctx); close(done) }()
	s.Observe(s.flow(1), 0)
	stop()
	<-done
	if got := openStore(t, dir, c, nil).all(100*second, 100*second); got != "default/p1 1m40s-1m40s x1\n" {
		t.Error(got)
	}
}

func FuzzDecodeBlock(f *testing.F) {
	s := testStore{clock: &clock{100 * second}}
	b := block{fromNS: 100 * second, toNS: 101 * second, lost: 3, flows: []Flow{s.flow(1), s.flow(2)}}
	raw, err := b.encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(raw)
	f.Fuzz(func(t *testing.T, raw []byte) {
		b, err := decodeBlock(raw)
		if err != nil {
			return
		}
		// A block that can be read can also be written, and gives the same block again.
		raw, err = b.encode()
		if err != nil {
			return // strings that are not UTF-8
		}
		if b, err = decodeBlock(raw); err != nil {
			t.Fatal(err)
		}
		if again, err := b.encode(); err != nil || !bytes.Equal(again, raw) {
			t.Errorf("a block is written as %x, and after reading it as %x: %v", raw, again, err)
		}
	})
}

// Requests are counted separately from their connection, with all their fields.
func TestRequestsAreKept(t *testing.T) {
	c := &clock{100 * second}
	s := openStore(t, t.TempDir(), c, nil)
	get := s.flow(1)
	get.Request = Request{Protocol: "http/1.1", Method: "GET", Path: "/orders", Host: "api", Status: 503, Rule: "GET /orders", Problem: "x"}
	get.LatencyNS = 5e6
	s.Observe(s.flow(1), 0)
	s.Observe(get, 0)
	s.Observe(get, 0)
	s.write(true)
	var kept []Flow
	if err := s.Read(t.Context(), 0, 200*second, func(f *Flow) error { kept = append(kept, *f); return nil }, nil); err != nil {
		t.Fatal(err)
	}
	get.Count, get.LatencyNS = 2, 10e6
	want := []Flow{s.flow(1), get}
	slices.SortFunc(kept, func(a, b Flow) int { return int(a.Count) - int(b.Count) })
	if diff := cmp.Diff(want, kept, cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestRequestFilter(t *testing.T) {
	r := Request{Protocol: "http/1.1", Method: "GET", Path: "/orders/1", Status: 404}
	for _, c := range []struct {
		method, path, status string
		want                 bool
	}{
		{"get", "", "", true}, {"POST", "", "", false}, {"", "orders", "", true}, {"", "^/o$", "", false}, {"", "", "404", true}, {"", "", "4+", true}, {"", "", "40+", true},
		{"", "", "5+", false}, {"GET", "/1$", "4+", true},
	} {
		one := func(s string) []string { return strings.Fields(s) }
		f, err := NewRequestFilter(one(c.method), one(c.path), one(c.status))
		if err != nil || f.Match(&r) != c.want || f.Match(&Request{}) {
			t.Errorf("%+v: %v, %v", c, !c.want, err)
		}
	}
	for _, status := range []string{"x", "40", "404+", "0+", "-4", "4040"} {
		if _, err := NewRequestFilter(nil, nil, []string{status}); err == nil {
			t.Errorf("status %s is accepted", status)
		}
	}
	if _, err := NewRequestFilter(nil, []string{"("}, nil); err == nil {
		t.Error("an invalid regular expression is accepted")
	}
}

func TestLostSegmentIsAGap(t *testing.T) {
	dir, c := t.TempDir(), &clock{100 * second}
	s := openStore(t, dir, c, nil)
	for n := range 3 {
		s.Observe(s.flow(n), 0)
		s.pass(time.Second)
		s.write(false)
		s.file.Close()
		s.file = nil // the next block begins a segment
	}
	if err := os.Remove(s.segments[1].path); err != nil {
		t.Fatal(err)
	}
	openStore(t, dir, c, nil).expect(100*second, 103*second, `
default/p0 1m40s-1m40s x1
gap 1m41s-1m42s lost 0 overflowed 0
default/p2 1m42s-1m42s x1
`)
}
