package blame

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/verdict/finding"
)

var mutationRounds = flag.Int("mutation-rounds", 100, "how many rounds TestRandomOutagesAreListed has")

// listedWithin is how long an outage may be missing in the list.
const listedWithin = 30 * time.Second

// Up to five applications break at once, beside one that only gets rollouts and harmless changes. Each entry of `audit outages`
// must be about a broken one, and have the right cause.
func TestRandomOutagesAreListed(t *testing.T) {
	seed := testseed.Get(t)
	w := newSharedCluster(t)
	var s tally
	for number := range *mutationRounds {
		t.Run(fmt.Sprint(number), func(t *testing.T) { w.with(t).breakSeveral(rand.New(rand.NewPCG(seed, uint64(number))), number, &s) })
	}
	slices.Sort(s.times)
	t.Logf("%d outages: %d listed, %d of them without a cause; an answer takes %s (median)",
		s.outages, s.listed, s.unknown, s.times[len(s.times)/2].Round(time.Millisecond))
	if s.listed*10 < s.outages*9 {
		t.Errorf("only %d of %d outages are listed", s.listed, s.outages)
	}
}

type tally struct {
	outages, listed, unknown int
	times                    []time.Duration
}

// busy is an application whose clients dial all the time.
type busy struct {
	*application
	dials       atomic.Pointer[[]func(context.Context) error]
	broken      *mutation
	first, last uint64 // the revisions of broken
	at          time.Time
	listed      bool
}

// refresh tells the traffic which clients there are.
func (b *busy) refresh() {
	var all []func(context.Context) error
	dial := b.dial
	for _, p := range b.workloads["client"].pods {
		all = append(all, func(ctx context.Context) error { return dial(ctx, p) })
	}
	b.dials.Store(&all)
}

func (b *busy) dialUntil(ctx context.Context) {
	for timing.Sleep(ctx, 300*time.Millisecond) {
		for _, dial := range *b.dials.Load() {
			_ = dial(ctx) // the flow record has the result
		}
	}
}

// mutateAlone makes changes that touch no other application, until one breaks this one.
func (b *busy) mutateAlone() {
	for range maxMutations {
		b.noise("")
		b.expectSuccess("harmless changes")
		b.first = b.revision() + 1
		m := pick(b.r, b.mutateObject, b.mutateObject, b.mutateObject, b.mutateObject, b.mutateObject, b.allowServicePort,
			b.relabel, b.rollOut, b.addStranger, b.stopListener, b.keepOldAddress)()
		b.last, b.at = b.revision(), time.Now()
		b.refresh()
		if m.text != "" && b.failingClient() != nil {
			b.Logf("%s, revisions %d to %d: %s", b.namespace, b.first, b.last, m.text)
			b.broken = &m
			return
		}
	}
}

func (w *sharedCluster) breakSeveral(r *rand.Rand, round int, s *tally) {
	const most, spacing = 6, 4 // a mutation may add two to an address
	var apps []*busy
	ctx, stop := context.WithCancel(w.Context())
	var traffic sync.WaitGroup
	defer func() {
		stop()
		traffic.Wait()
		for _, b := range apps {
			b.close()
		}
	}()
	for i := range 2 + r.IntN(most-1) {
		b := &busy{application: newApplication(w, r, (round*most+i)*spacing, slices.ContainsFunc(apps, (*busy).hasClusterDNS))}
		b.hasNeighbours = true
		apps = append(apps, b)
		b.expectSuccess("the start")
		b.refresh()
		traffic.Go(func() { b.dialUntil(ctx) })
	}
	since := fmt.Sprint(apps[0].revision())
	for _, b := range apps[1:] {
		b.mutateAlone()
		apps[0].noise("")
		apps[0].refresh()
		w.checkList(apps, since, s)
	}
	awaited := func(b *busy) bool { return b.broken != nil && !b.listed && time.Since(b.at) < listedWithin }
	//testwait:other an outage that is missed only lowers the score
	for slices.ContainsFunc(apps, awaited) && !w.Failed() && timing.Sleep(ctx, time.Second) {
		w.checkList(apps, since, s)
	}
	for _, b := range apps {
		if b.broken != nil {
			s.outages++
		}
		if b.broken != nil && !b.listed {
			question := &varvev1.WhyRequest{From: b.namespace + "/client", To: b.to, Port: b.port}
			w.Logf("not listed:\n%s", b.shortAnswer(question, w.n1))
		}
	}
}

func (b *busy) hasClusterDNS() bool { return b.clusterDNS }

// owns reports whether a link of an outage begins in the application.
func (b *busy) owns(o *varvev1.Outage) bool {
	return slices.ContainsFunc(o.Links, func(l *varvev1.BrokenLink) bool {
		return strings.HasPrefix(l.From, b.namespace+"/") || (b.clusterDNS && l.From == "kube-system/dns")
	})
}

func (w *sharedCluster) checkList(apps []*busy, since string, s *tally) {
	var list varvev1.ListOutagesResponse
	began := time.Now()
	code := w.ask(&list, "", "--socket", w.n1.Socket(), "audit", "outages", "--since", since)
	s.times = append(s.times, time.Since(began))
	if code != min(1, len(list.Outages)) {
		w.Errorf("exit code %d for %d outages: %v", code, len(list.Outages), list.Doubts)
	}
	entries := map[*busy]int{}
	for _, o := range list.Outages {
		text := finding.Text(finding.Decode(o.Findings...)...)
		i := slices.IndexFunc(apps, func(b *busy) bool { return b.owns(o) && b.broken != nil })
		if i < 0 {
			w.Errorf("a false entry: %s\n%v", text, o.Links)
			continue
		}
		b := apps[i]
		entries[b]++
		named, blames := b.isNamedBy(o.Why)
		switch {
		case !named && blames:
			w.Errorf("wrong cause for %q: %s", b.broken.text, text)
		case entries[b] > 1:
			w.Errorf("a second entry for %q: %s", b.broken.text, text)
		case !b.listed && o.Open && began.Sub(b.at) < listedWithin:
			w.Logf("listed, with its cause: %t: %s", named, text)
			b.listed = true
			s.listed++
			s.unknown += map[bool]int{false: 1}[named]
		}
	}
}

// isNamedBy reports whether an answer has the mutation or its place, and whether it has any cause.
func (b *busy) isNamedBy(why *varvev1.WhyResponse) (named, blames bool) {
	causes := briefOf(why, finding.Cause)
	for _, f := range causes {
		named = named || slices.ContainsFunc(f.Revisions, func(r uint64) bool { return b.first <= r && r <= b.last })
	}
	if place := b.broken.place; place != nil {
		named = named || hasPlace(why.Findings, place)
	}
	return named, finding.Has(finding.Decode(causes...), finding.Caused)
}
