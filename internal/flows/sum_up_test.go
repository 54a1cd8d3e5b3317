package flows

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
)

const hour = int64(time.Hour)

func unchanged(_, _ log.Revision) bool { return false }

func summing(maxBytes int64) func(*Config) {
	return func(c *Config) { c.MaxBytes, c.Changed = maxBytes, unchanged }
}

// call returns a connection from a pod of a workload to the database.
func (s *testStore) call(workload string, pod int) Flow {
	f := s.flow(pod)
	f.SrcName, f.DstName = fmt.Sprintf("shop/%s-%d", workload, pod), "shop/db"
	f.Verdict, f.Context = Forwarded, 1
	return f
}

func (s *testStore) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// totals returns the connections since a time by their clients' workloads, and the gaps.
func (s *testStore) totals(fromNS int64, fast bool) (counts map[string]uint64, gaps []Gap) {
	counts = map[string]uint64{}
	w := newWindow(fromNS, s.clock.ns,
		func(f *Flow) error { counts[workload.NameOf(f.SrcName)] += f.Count; return nil },
		func(g Gap) error { gaps = append(gaps, g); return nil })
	s.must(w.readAll(s.t.Context(), s.snapshot(), fast))
	return counts, gaps
}

// Through restarts, retention, merges and a time with an older release, each way of reading has each connection once.
func TestSummariesAndDetailsHaveEachFlowOnce(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		const size = 256 << 10
		r, dir, c := rand.New(rand.NewPCG(seed, 1)), t.TempDir(), &clock{hour}
		s := openStore(t, dir, c, summing(size))
		want, sent := map[string]uint64{}, new(Summary)
		send := func(newest bool) {
			for more := true; more; {
				_, afterNS := sent.Span()
				var next *Summary
				var err error
				next, more, err = s.Summaries(t.Context(), afterNS, newest, unchanged)
				s.must(err)
				sent.Append(next, unchanged)
			}
		}
		for step := range 700 {
			for pod := range r.IntN(40) {
				f := s.call([]string{"web", "web", "api"}[r.IntN(3)], pod)
				f.SrcName = []string{f.SrcName, "shop/noisy"}[seed%2*uint64(min(1, pod%4))]
				want[workload.NameOf(f.SrcName)]++
				s.Observe(f, 0)
			}
			s.pass(time.Duration(5+r.IntN(50)) * time.Second)
			s.write(r.IntN(50) == 0)
			switch {
			case step == 300:
				s = openStore(t, dir, c, nil)
			case step == 310, r.IntN(60) == 0 && s.fromNS == c.ns:
				s = openStore(t, dir, c, summing(size))
			case step%20 == 0:
				send(false)
			}
		}
		for _, fast := range []bool{false, true} {
			got, gaps := s.totals(hour, fast)
			gaps = slices.DeleteFunc(gaps, func(g Gap) bool { return g.Overflowed == 0 && g.ToNS-g.FromNS <= int64(idleEvery) })
			if diff := cmp.Diff(want, got); diff != "" || len(gaps) > 0 {
				t.Errorf("seed %d, fast %v: gaps %v\n%s", seed, fast, gaps, diff)
			}
		}
		send(true)
		file, err := sent.Encode()
		s.must(err)
		sent, err = ParseSummary(file)
		s.must(err)
		got := map[string]uint64{}
		for _, b := range sent.blocks {
			for _, f := range b.flows {
				got[workload.NameOf(f.SrcName)] += f.Count
			}
		}
		if diff := cmp.Diff(want, got); diff != "" || sent.Len() > 30 {
			t.Errorf("seed %d: sent %d rows\n%s", seed, sent.Len(), diff)
		}
		st := s.Stats()
		keepsAllDetails := st.FromNS == hour && st.Overflowed == 0
		if st.Bytes > size || st.SummaryFromNS != hour || keepsAllDetails {
			t.Errorf("seed %d: %+v", seed, st)
		}
	}
}

// An older release ignores the summaries. It may trim the file in which they end, and that gives it another name.
func TestSummariesContinueInARenamedFile(t *testing.T) {
	t.Parallel()
	dir, c := t.TempDir(), &clock{hour}
	var s *testStore
	for run, change := range []func(*Config){summing(0), nil, summing(0)} {
		s = openStore(t, dir, c, change)
		s.Observe(s.call("web", 1), 0)
		s.pass(time.Minute)
		s.write(true)
		if run == 1 {
			s.must(os.Rename(s.newest().path, filepath.Join(dir, segmentName(hour+1))))
		}
	}
	if got, gaps := s.totals(hour, true); got["shop/web"] != 3 || gaps != nil {
		t.Errorf("%v, %v", got, gaps)
	}
}

func TestSummariesStayForTheirAge(t *testing.T) {
	t.Parallel()
	for maxAge, days := range map[time.Duration]uint64{DefaultMaxAge: 35, 48 * time.Hour: 2} {
		s := openStore(t, t.TempDir(), &clock{hour}, func(c *Config) { c.MaxAge, c.Changed = maxAge, unchanged })
		for range 40 {
			s.pass(24*time.Hour + time.Second)
			s.Observe(s.call("nightly", 0), 0)
			s.write(false)
		}
		if got, gaps := s.totals(hour, false); got["shop/nightly"] != days || len(gaps) != 1 {
			t.Errorf("%s: %v, %v", maxAge, got, gaps)
		}
	}
}

// A lost or damaged file costs nothing while the other kind has its flows. Else it is a gap.
func TestSummariesAndDetailsReplaceEachOther(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{"*.flows", "*.summary", "*"} {
		for _, cut := range []int64{0, 30} {
			dir, c := t.TempDir(), &clock{hour}
			s := openStore(t, dir, c, summing(0))
			for range 12 {
				s.Observe(s.call("web", 1), 0)
				s.pass(15 * time.Minute)
				s.write(false)
			}
			files, err := filepath.Glob(filepath.Join(dir, fmt.Sprintf("%020d", hour)+pattern))
			s.must(err)
			for _, path := range files {
				s.must(os.Truncate(path, cut))
			}
			s = openStore(t, dir, c, summing(0))
			s.Observe(s.call("web", 1), 0)
			s.pass(time.Minute)
			s.write(false)
			got, gaps := s.totals(hour, false)
			if lost := pattern == "*"; lost != (len(gaps) == 1) || got["shop/web"] != map[bool]uint64{false: 13, true: 9}[lost] {
				t.Errorf("%s cut at %d: %v, %v", pattern, cut, got, gaps)
			}
		}
	}
}

func TestAGapSaysWhetherFlowsAreLost(t *testing.T) {
	t.Parallel()
	for _, clean := range []bool{true, false} {
		dir, c := t.TempDir(), &clock{hour}
		s := openStore(t, dir, c, summing(0))
		s.pass(time.Minute)
		s.write(clean)
		s.pass(time.Minute)
		s = openStore(t, dir, c, func(c *Config) { c.Changed, c.Lost = unchanged, func() (uint64, error) { return 7, nil } })
		s.pass(time.Minute)
		s.write(false)
		_, got := s.totals(hour+90*second, true)
		want := []Gap{{FromNS: hour + 90*second, ToNS: hour + 120*second, Stopped: clean}, {FromNS: hour + 120*second, ToNS: c.ns, Lost: 7}}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
	}
}

// Whatever one client floods a server with, the rare connection of another stays exact, and no flow is uncounted.
func TestAFloodCostsOnlyItsClient(t *testing.T) {
	t.Parallel()
	outside := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{byte(i), byte(i >> 8), 0, 1}) }
	for name, c := range map[string]struct {
		change func(*Flow, int)
		rows   int
	}{
		"ports":   {func(f *Flow, i int) { f.Port = uint16(i) }, 1},
		"clients": {func(f *Flow, i int) { f.Src, f.SrcName, f.SrcIdentity = outside(i), "", 9 }, 1},
		"ids":     {func(f *Flow, i int) { f.Request = Request{Protocol: "http/2", Path: fmt.Sprint("/a/", i)} }, 1},
		"names":   {func(f *Flow, i int) { f.Request = Request{Protocol: "dns", Host: fmt.Sprint(i, ".test")} }, 1},
		"crawler": {func(f *Flow, i int) { f.Dst, f.DstName, f.DstNames = outside(i), "", []string{fmt.Sprint(i)} }, 1},
		"methods": {func(f *Flow, i int) { f.Request = Request{Protocol: "http/2", Method: fmt.Sprint("M", i)} }, maxClientBytes / rowBytes},
	} {
		const flood = 5000
		s := testStore{clock: &clock{hour}}
		b := &block{fromNS: hour, toNS: hour, summed: true, flows: []Flow{s.call("backup", 0)}}
		for i := range flood {
			f := s.call("noisy", 0)
			c.change(&f, i)
			b.flows = append(b.flows, f)
		}
		var sum Summary
		sum.add(b, unchanged)
		sum.fitLast()
		got := sum.blocks[0]
		count := got.overflowed
		for _, f := range got.flows {
			count += f.Count
		}
		exact := slices.ContainsFunc(got.flows, func(f Flow) bool { return f.Key == b.flows[0].Key && f.Spread == Spread{} })
		coarsened := got.coarse && len(got.flows) <= c.rows+1
		if !exact || count != flood+1 || !coarsened {
			t.Errorf("%s: %d rows with %d flows; the rare one is exact: %v", name, len(got.flows), count, exact)
		}
	}
}

// A large record answers before it is decoded, and then knows as much as its writer did.
func TestALargeRecordIsLoadedLater(t *testing.T) {
	t.Parallel()
	dir, c := t.TempDir(), &clock{hour}
	s := openStore(t, dir, c, summing(4*scanAtOnce))
	round := func(s *testStore) {
		for pod := range 1000 {
			s.Observe(s.call("web", pod), 0)
		}
		s.pass(time.Minute)
		s.write(false)
	}
	for range 40 {
		round(s)
	}
	next := openStore(t, dir, c, summing(4*scanAtOnce))
	round(next)
	if damage := next.Damage(); damage != nil {
		t.Error(damage)
	}
	got, gaps := next.totals(hour, false)
	complete := got["shop/web"] == 41_000 && gaps == nil
	if next.segments[0].scanned || !complete || next.Stats().FromNS != hour {
		t.Errorf("before: %v, %v, %+v", got, gaps, next.Stats())
	}
	if got := next.Slots(0, c.ns, 1)[0].Allowed; got != 41_000 || next.Stats().Flows != 41_000 {
		t.Errorf("after: %d, %+v", got, next.Stats())
	}
}

// A clean stop explains only the time until the next start.
func TestAStopDoesNotHideALaterLoss(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*testStore){
		"an idle agent is killed": func(s *testStore) { s.write(false) },
		"recording is off":        func(s *testStore) { s.must(NoteUnrecorded(s.Dir)) },
		"a file is lost": func(s *testStore) {
			s.must(s.finish())
			s.write(true)
			s.must(s.finish())
			s.pass(time.Second)
			next := openStore(t, s.Dir, s.clock, nil)
			s.must(next.finish())
			next.write(true)
			s.must(os.Remove(s.newest().path))
		},
	} {
		dir, c := t.TempDir(), &clock{hour}
		var s *testStore
		for _, run := range []func(*testStore){func(s *testStore) { s.write(true) }, lose, func(s *testStore) { s.write(true) }} {
			c.ns += second
			s = openStore(t, dir, c, nil)
			s.pass(5 * time.Second)
			run(s)
		}
		_, gaps := s.totals(hour+second, false)
		if !slices.ContainsFunc(gaps, func(g Gap) bool { return !g.Stopped }) {
			t.Errorf("%s: %+v", name, gaps)
		}
		c.ns = hour + 12*second + 1
		if _, gaps := s.totals(hour+second, false); gaps[len(gaps)-1].Stopped {
			t.Errorf("%s, in a period that ends in the gap: %+v", name, gaps)
		}
	}
}

func TestInvalidTextCostsNoBlock(t *testing.T) {
	t.Parallel()
	s := openStore(t, t.TempDir(), &clock{hour}, summing(0))
	f := s.call("web", 1)
	f.Request = Request{Protocol: "http/1.1", Path: "/\xff"}
	s.Observe(f, 0)
	s.pass(time.Minute)
	s.write(false)
	if got, gaps := s.totals(hour, true); got["shop/web"] != 1 || gaps != nil {
		t.Errorf("%v, %v", got, gaps)
	}
}

// Somebody puts back the files that a copy of the folder has, and the folder no longer does.
func TestAFileThatIsPutBackCountsOnce(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"*.none", "*.summary"} {
		dir, copied, c := t.TempDir(), t.TempDir(), &clock{hour}
		s := openStore(t, dir, c, summing(128<<10))
		want := map[string]uint64{}
		for step := range 400 {
			for pod := range 30 {
				f := s.call("web", pod)
				f.SrcName, f.Port = []string{f.SrcName, "shop/noisy"}[min(1, pod%4)], uint16(pod)
				want[workload.NameOf(f.SrcName)]++
				s.Observe(f, 0)
			}
			s.pass(20 * time.Second)
			s.write(step%100 == 99)
			if step%100 == 99 {
				putMissing(s, dir, copied)
			}
			if step == 299 {
				names, _ := filepath.Glob(filepath.Join(dir, lost))
				for _, name := range names {
					s.must(os.Remove(name))
				}
				s = openStore(t, dir, c, summing(128<<10))
			}
		}
		putMissing(s, copied, dir)
		s = openStore(t, dir, c, summing(0))
		for _, fast := range []bool{false, true} {
			if got, _ := s.totals(hour, fast); got["shop/web"] > want["shop/web"] || got["shop/web"] < want["shop/web"]/2 {
				t.Errorf("without %s, fast %t: %v, want %v", lost, fast, got, want)
			}
		}
		var details uint64
		s.must(s.Read(t.Context(), hour, c.ns, func(f *Flow) error {
			if f.SrcName == "shop/web-0" && f.LastNS > c.ns-hour {
				details += f.Count
			}
			return nil
		}, nil))
		if details > 180 {
			t.Errorf("without %s: the details of 180 steps have %d connections of one pod", lost, details)
		}
	}
}

func putMissing(s *testStore, from, to string) {
	entries, err := os.ReadDir(from)
	s.must(err)
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(from, e.Name()))
		s.must(err)
		if _, err := os.Stat(filepath.Join(to, e.Name())); err != nil {
			s.must(os.WriteFile(filepath.Join(to, e.Name()), content, 0o600))
		}
	}
}
