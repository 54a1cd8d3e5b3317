package blame

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/verdict/finding"
)

// listEvery is the pause between two runs of `audit outages`.
const listEvery = 2 * time.Second

// wave has the rounds that run at the same time, beside a scene that never breaks. It reads the list for all of them.
type wave struct {
	*sharedCluster
	since    string
	scenes   []*scene
	cutScene *scene          // the one whose fault cuts the nodes apart, or nil
	reported map[string]bool // so that each wrong entry is one error

	mu     sync.Mutex
	newest *outageList
}

// outageList is one answer of `audit outages`.
type outageList struct {
	askedAt time.Time
	entries map[*scene][]*varvev1.Outage
}

// runWave plays a round of each kind. first is the number of the first round.
func (d *drill) runWave(t *testing.T, first int, kinds []outageKind) {
	w := &wave{sharedCluster: d.with(t), since: time.Now().UTC().Format(time.RFC3339Nano), reported: map[string]bool{}}
	nodes := []*testcluster.Machine{d.n1, d.n2}
	if slices.ContainsFunc(kinds, func(k outageKind) bool { return k.cutsNodes }) {
		nodes = nodes[:1] // the other scenes must not need the tunnel
	}
	watching, endWatch := context.WithCancel(t.Context())
	var building, playing, subtests sync.WaitGroup
	defer subtests.Wait()
	defer endWatch()
	// start runs a scene as a subtest. The scene stays until the wave has read the list for the last time.
	start := func(name string, s *scene, play func(isBuilt func()), hasEnded func()) {
		w.scenes = append(w.scenes, s)
		building.Add(1)
		subtests.Go(func() {
			isBuilt, hasEnded := sync.OnceFunc(building.Done), sync.OnceFunc(hasEnded)
			defer hasEnded() // -run may leave the subtest out
			defer isBuilt()
			t.Run(name, func(t *testing.T) {
				s.sharedCluster = d.with(t)
				defer s.close()
				defer func() { isBuilt(); hasEnded(); <-watching.Done() }()
				play(isBuilt)
			})
		})
	}
	for i, kind := range kinds {
		r := &round{scene: d.newScene(nodes), wave: w, kind: kind}
		r.givesUp = r.r.IntN(3) == 0
		if kind.cutsNodes {
			w.cutScene = r.scene
		}
		playing.Add(1)
		start(fmt.Sprint(first+i, "-", kind.name), r.scene, r.play, playing.Done)
	}
	harmless := d.newScene(nodes)
	start("harmless", harmless, func(isBuilt func()) { harmless.rollOutUntil(watching, isBuilt) }, func() {})
	building.Wait()
	subtests.Go(func() { playing.Wait(); timing.Sleep(watching, listEvery); endWatch() })
	for timing.Sleep(watching, listEvery) {
		w.readList(watching)
	}
	t.Logf("among rollouts and drains, %v", countRequests(time.Time{}, harmless.clients...))
}

// readList asks for the outages, checks that each entry is true, and gives them to the rounds.
func (w *wave) readList(watching context.Context) {
	list := &outageList{askedAt: time.Now(), entries: map[*scene][]*varvev1.Outage{}}
	var answer varvev1.ListOutagesResponse
	code := w.ask(&answer, "", "--socket", w.n1.Socket(), "audit", "outages", "--since", w.since)
	if watching.Err() != nil { // the scenes are being removed
		return
	}
	if (code == finding.ExitBroken) != (len(answer.Outages) > 0) {
		w.Errorf("exit code %d for %d outages", code, len(answer.Outages))
	}
	for _, o := range answer.Outages {
		for _, s := range w.failingScenesOf(o) {
			list.entries[s] = append(list.entries[s], o)
		}
	}
	for s, entries := range list.entries {
		if len(entries) > 1 {
			w.reportOnce(s.namespace, "one cause has %d entries:\n%s\n%s", len(entries), describeOutage(entries[0]), describeOutage(entries[1]))
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.newest = list
}

// failingScenesOf returns the scenes that an entry is about. It reports each link whose client has counted no failure.
func (w *wave) failingScenesOf(o *varvev1.Outage) (scenes []*scene) {
	if len(o.Links) == 0 {
		if w.cutScene != nil && countRequests(time.Time{}, w.cutScene.clients...).failed > 0 {
			return []*scene{w.cutScene}
		}
		w.reportOnce(o.Kind, "a false entry: %s", describeOutage(o))
	}
	for _, l := range o.Links {
		i := slices.IndexFunc(w.scenes, func(s *scene) bool { return s.has(l) })
		switch {
		case i < 0 || !w.scenes[i].mayHaveFailed(l):
			w.reportOnce(l.From+l.To, "a false entry, since no client of %s -> %s has counted a failure: %s", l.From, l.To, describeOutage(o))
		case !slices.Contains(scenes, w.scenes[i]):
			scenes = append(scenes, w.scenes[i])
		}
	}
	return scenes
}

// mayHaveFailed reports whether a client of a link has counted a failure. It waits for the requests that are under way,
// because varve sees a drop before the client's time is up.
func (s *scene) mayHaveFailed(l *varvev1.BrokenLink) bool {
	isNode := func(name string) bool { return strings.HasPrefix(name, "node:") }
	isFromPod := strings.HasPrefix(l.From, s.namespace+"/")
	clients := slices.DeleteFunc(slices.Clone(s.clients), func(c *countingClient) bool {
		return strings.HasPrefix(c.name, s.namespace+"/") != isFromPod || (isNode(l.From) && !isNode(c.name))
	})
	hasFailed := func() bool { return countRequests(time.Time{}, clients...).failed > 0 }
	if len(clients) > 0 && !hasFailed() {
		time.Sleep(requestLimit + time.Second)
	}
	return hasFailed()
}

func (w *wave) reportOnce(key, format string, args ...any) {
	if !w.reported[key] {
		w.reported[key] = true
		w.Errorf(format, args...)
	}
}

// nextList returns a list that was asked for after the call.
func (w *wave) nextList(r *round) (list *outageList) {
	now := time.Now()
	r.Eventually("the next list", func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		list = w.newest
		if list == nil || list.askedAt.Before(now) {
			return fmt.Errorf("none since %s", now.Format(time.TimeOnly))
		}
		return nil
	})
	return list
}

func anyOpen(entries []*varvev1.Outage) bool {
	return slices.ContainsFunc(entries, (*varvev1.Outage).GetOpen)
}

func outageText(o *varvev1.Outage) string { return finding.Text(finding.Decode(o.Findings...)...) }

func describeOutage(o *varvev1.Outage) string {
	var links []string
	for _, l := range o.Links {
		links = append(links, fmt.Sprintf("%s -> %s %s", l.From, l.To, l.Port))
	}
	return fmt.Sprintf("kind %s, open %t, cause %d, links %q: %s", o.Kind, o.Open, o.Cause.GetRevision(), links, outageText(o))
}
