package kubernetes

import (
	"maps"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/rowvisits"
)

// Timers and events must not read all objects of a source (ADR 152). They read a subset or a feed.

// subset names some objects that a source keeps apart.
type subset int

const (
	headlessSlices subset = iota
	dnsPods
	unsharedNamespaces
	policiesOfNodes
	subsets
)

func (x subset) has(w *desired) bool {
	switch x {
	case headlessSlices:
		return w.headless
	case dnsPods:
		return w.event.GetWorkloadSet().GetLabels()[dnsLabel] == dnsApp
	case unsharedNamespaces:
		return w.local
	default:
		return hasNodePeers(w.event.GetPolicySet())
	}
}

// indexes follow from the objects of a source. Its lock guards them.
type indexes struct {
	picked  [subsets]map[string]*desired
	podKeys map[string]int // how many pods have a label
	feeds   map[string]*feed
}

// index replaces an object. Either version may be nil.
func (x *indexes) index(name string, old, w *desired) {
	x.touch(name)
	x.countKeys(old, -1)
	x.countKeys(w, 1)
	for i := range subsets {
		switch {
		case w == nil || !i.has(w):
			delete(x.picked[i], name)
		case x.picked[i] == nil:
			x.picked[i] = map[string]*desired{name: w}
		default:
			x.picked[i][name] = w
		}
	}
}

func (x *indexes) countKeys(w *desired, by int) {
	if w == nil {
		return
	}
	for key := range w.event.GetWorkloadSet().GetLabels() {
		x.podKeys[key] += by
		if x.podKeys[key] == 0 {
			delete(x.podKeys, key)
		}
	}
}

func (x *indexes) touch(name string) {
	for _, f := range x.feeds {
		f.names[name] = true
	}
}

// touch tells the feeds that something new is known about the object of a change.
func (c change) touch() {
	c.source.mu.Lock()
	defer c.source.mu.Unlock()
	c.source.touch(c.name)
}

// eachIn is [source.each] for a subset.
func (s *source) eachIn(x subset, fn func(name string, w *desired)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rowvisits.Add(len(s.picked[x]))
	for name, w := range s.picked[x] {
		fn(name, w)
	}
}

// hasPodKey reports whether some pod has a label.
func (s *source) hasPodKey(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.podKeys[key] > 0
}

// feed has the names of the objects that have changed, or were compared with the log, since one reader has last looked.
type feed struct {
	source *source
	names  map[string]bool // the source's lock guards it
	seen   fsm.Position
	unseen []string // see [feed.sweep]
}

// feed returns the feed of a reader. At first it has all objects.
func (s *source) feed(reader string) *feed {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.feeds[reader] == nil {
		s.feeds[reader] = &feed{source: s, names: map[string]bool{}}
		s.feeds[reader].addAllLocked()
	}
	return s.feeds[reader]
}

// dropFeed is for a reader that does not come again soon.
func (s *source) dropFeed(reader string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.feeds, reader)
}

func (f *feed) addAllLocked() {
	for name := range f.source.wants {
		f.names[name] = true
	}
}

func (f *feed) addAll() {
	f.source.mu.Lock()
	defer f.source.mu.Unlock()
	f.addAllLocked()
}

// add makes take return some names, also if their objects stay as they are.
func (f *feed) add(names ...string) {
	f.source.mu.Lock()
	defer f.source.mu.Unlock()
	for _, name := range names {
		f.names[name] = true
	}
}

// followLog adds the objects whose rows have changed since the last call. kind is that of nodes, services or endpoints.
func (f *feed) followLog(view fsm.View, kind fsm.ChangeKind) {
	changes, known := view.ChangesAfter(f.seen)
	if !known && !view.SameRows(f.seen, kind) {
		f.addAll()
	}
	f.seen = view.Position()
	for _, c := range changes {
		if c.Kind == kind && kind == fsm.ChangeNode {
			f.add(c.Name())
		} else if c.Kind == kind {
			f.add(c.Endpoint().String())
		}
	}
}

// sweep adds the next n objects, in turn.
func (f *feed) sweep(n int) {
	f.source.mu.Lock()
	defer f.source.mu.Unlock()
	if len(f.source.wants) <= n {
		f.addAllLocked()
		return
	}
	for range n {
		if len(f.unseen) == 0 {
			f.unseen = slices.Collect(maps.Keys(f.source.wants))
		}
		f.names[f.unseen[0]], f.unseen = true, f.unseen[1:]
	}
}

// take empties the feed. Some of the objects may be gone.
func (f *feed) take() map[string]bool {
	f.source.mu.Lock()
	defer f.source.mu.Unlock()
	names := f.names
	f.names = map[string]bool{}
	rowvisits.Add(len(names))
	return names
}

// visit is [source.each] for the objects of the feed. Those for which fn returns true stay in it.
func (f *feed) visit(fn func(name string, w *desired) (again bool)) {
	names := f.take()
	f.source.mu.Lock()
	defer f.source.mu.Unlock()
	for name := range names {
		if w := f.source.wants[name]; w != nil && fn(name, w) {
			f.names[name] = true
		}
	}
}
