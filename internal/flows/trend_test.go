package flows

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log"
)

// A link that was allowed before counts as broken since its first drop, and one that never
// worked as refused. After a restart the result is the same.
func TestOutages(t *testing.T) {
	dir, clock := t.TempDir(), &clock{int64(time.Hour)}
	at := func(d time.Duration) int64 { return int64(time.Hour + d) }
	flow := func(from, to string, v Verdict, d time.Duration) Flow {
		return Flow{Key: Key{SrcName: from, DstName: to, Protocol: 6, Port: 80, Verdict: v, Reason: abi.PolicyDefaultDeny}, FirstNS: at(d), LastNS: at(d), Count: 1}
	}
	s := openStore(t, dir, clock, nil)
	for _, f := range []Flow{
		flow("a/web-0", "a/db", Forwarded, 0), flow("a/web-1", "a/db", Dropped, time.Minute), flow("a/web-1", "a/db", Dropped, 2*time.Minute),
		flow("a/x", "a/db", Dropped, time.Minute),
		flow("a/web-0", "a/db", Forwarded, 10*time.Minute), flow("a/web-0", "a/db", Dropped, 20*time.Minute),
	} {
		clock.ns = f.LastNS
		s.Observe(f, 0)
		s.write(true)
	}
	again, err := OpenReadOnly(dir)
	if err != nil {
		t.Fatal(err)
	}
	for name, s := range map[string]*Store{"live": s.Store, "read": again} {
		got := map[string][]Outage{}
		s.Outages(at(0), at(15*time.Minute), func(l Link, outage Outage) { got[l.From] = append(got[l.From], outage) })
		web, x := got["a/web"], got["a/x"]
		if len(web) != 1 || !web[0].Broken() || web[0].FromNS != at(time.Minute) || web[0].Drops != 2 || len(x) != 1 || x[0].Broken() {
			t.Errorf("%s: %+v", name, got)
		}
		slots := s.Slots(at(0), at(30*time.Minute), 3)
		if want := []Slot{{Allowed: 1, Refused: 1, Broken: 2}, {Allowed: 1}, {Broken: 1}}; slots[0] != want[0] || slots[1] != want[1] || slots[2] != want[2] {
			t.Errorf("%s: %+v, want %+v", name, slots, want)
		}
	}
}

// If the same two pods work between two changes, they have two outages, however short the time is.
func TestOutageEndsWhenItsPodsWork(t *testing.T) {
	type step struct {
		verdict  Verdict
		pod      byte
		revision log.Revision
	}
	for name, c := range map[string]struct {
		steps []step
		want  []bool // for each outage, whether it is broken
	}{
		"twice":                        {[]step{{Forwarded, 1, 1}, {Dropped, 1, 2}, {Forwarded, 1, 3}, {Dropped, 1, 4}}, []bool{true, true}},
		"refused at first":             {[]step{{Dropped, 1, 2}, {Forwarded, 1, 3}, {Dropped, 1, 4}}, []bool{false, true}},
		"another pod works":            {[]step{{Dropped, 1, 2}, {Forwarded, 2, 3}, {Dropped, 1, 4}}, []bool{false}},
		"only the client's side works": {[]step{{Dropped, 1, 2}, {Forwarded, 1, 3}, {Dropped, 1, 3}, {Dropped, 1, 4}}, []bool{false}},
	} {
		s := &Store{trend: newTrend(), load: func() {}}
		for i, step := range c.steps {
			at := int64(i+1) * int64(time.Second)
			key := Key{Src: netip.AddrFrom4([4]byte{10, 0, 0, step.pod}), SrcName: "shop/web", DstName: "shop/db", Verdict: step.verdict}
			s.trend.note(&block{flows: []Flow{{Key: key, FirstNS: at, LastNS: at, FirstRevision: step.revision, LastRevision: step.revision, Count: 1}}})
		}
		var got []bool
		s.Outages(0, int64(time.Hour), func(_ Link, o Outage) { got = append(got, o.Broken()) })
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestAScanDoesNotEvictWhatHasWorked(t *testing.T) {
	worked := Flow{Key: Key{SrcName: "shop/web", DstName: "shop/db", Port: 5432, Verdict: Forwarded}, LastNS: 1, Count: 1}
	b := &block{flows: []Flow{worked}}
	for port := range uint16(maxLinks + 1) {
		b.flows = append(b.flows, Flow{Key: Key{SrcName: "lab/scan", DstName: "shop/db", Port: port, Verdict: Dropped}, LastNS: 2, Count: 1})
	}
	trend := newTrend()
	trend.note(b)
	if trend.links[worked.Link()] == nil || len(trend.links) > maxLinks {
		t.Errorf("%d links, and that which has worked is %v", len(trend.links), trend.links[worked.Link()])
	}
}
