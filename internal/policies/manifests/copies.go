package manifests

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
)

// maxReadings is how many choices among copies that differ are compared in one environment.
const maxReadings = 16

const (
	// labelPrefix begins the name of the place of a namespace's label.
	labelPrefix = "the label "
	// fluxLabel begins those of the labels in which Flux notes who has applied a namespace last.
	fluxLabel = labelPrefix + "kustomize.toolkit.fluxcd.io/"
)

type objectClass uint8

const (
	otherObject objectClass = iota
	workloadObject
	namespacePart // a Namespace, or one of its labels
)

// place is one copy of an object.
type place struct {
	file      string // for messages
	path      string // of the file, the same on both sides
	root      string
	namespace string
	class     objectClass
	digest    [sha256.Size]byte
	put       func(*Side) // makes it the copy that is in force
}

func digestOf(o input.Object) [sha256.Size]byte {
	return sha256.Sum256([]byte(content(o.Node, false) + gitops.Canonical(gitops.At(o.Node, "metadata", "labels"), false)))
}

// claim adds an object to the side of one file. There the later of two copies counts, but a change of either must be seen.
func (s *Side) claim(name string, p place) {
	for _, earlier := range s.places[name] {
		if earlier.digest != p.digest {
			s.twice = append(s.twice, fmt.Sprintf("%s: %s is there twice, and the later one counts; keep one", p.file, name))
			s.opaque[name+string(earlier.digest[:])] = name + ": it is there twice, and only the later one is compared"
		}
	}
	s.places[name] = []place{p}
}

// addPart adds the side of one file to that of its root.
func (s *Side) addPart(p gitops.Part, own *Side) {
	for _, copies := range own.places {
		copies[0].root = p.Root
		copies[0].path = p.Paths[0]
	}
	s.merge(own)
}

// merge adds the objects of another side, which may be nil. Its copies are in force.
func (s *Side) merge(other *Side) {
	if other == nil {
		return
	}
	for name, copies := range other.places {
		s.places[name] = append(s.places[name], copies...)
		copies[len(copies)-1].put(s)
	}
	maps.Copy(s.opaque, other.opaque)
	s.passed.Merge(other.passed)
	s.unread = append(s.unread, other.unread...)
	s.vague = append(s.vague, other.vague...)
	s.warnings = append(s.warnings, other.warnings...)
	s.twice = append(s.twice, other.twice...)
}

func sameCopies(a, b []place) bool {
	return slices.EqualFunc(a, b, func(a, b place) bool { return a.digest == b.digest })
}

// choice says which copy of an object is in force before and after a change.
type choice struct {
	before, after *place // nil if that side lacks the object
	condition     string
}

// choices returns the different ways in which the copies of one object can be in force. A copy that both sides have is
// in force on both or on neither.
func choices(name string, before, after []place) (all []choice) {
	type digests struct{ before, after [sha256.Size]byte }
	seen := map[digests]bool{}
	add := func(own *place, c choice) {
		var key digests
		if c.before != nil {
			key.before = c.before.digest
		}
		if c.after != nil {
			key.after = c.after.digest
		}
		if !seen[key] {
			seen[key] = true
			c.condition = name + " is the one in " + own.origin(slices.Concat(before, after))
			all = append(all, c)
		}
	}
	for _, own := range slices.Backward(after) {
		for _, other := range own.counterparts(before) {
			add(&own, choice{before: other, after: &own})
		}
	}
	for _, own := range slices.Backward(before) {
		for _, other := range own.counterparts(after) {
			add(&own, choice{before: &own, after: other})
		}
	}
	return all
}

// counterparts returns the same copy among those of the other side, or else all of them, or else one nil.
func (p *place) counterparts(others []place) (same []*place) {
	var all []*place
	for i, other := range others {
		all = append(all, &others[i])
		if other.root == p.root && other.path == p.path {
			same = append(same, &others[i])
		}
	}
	// One root has a file twice if two objects deploy it with different patches.
	if i := slices.IndexFunc(same, func(other *place) bool { return other.digest == p.digest }); i >= 0 {
		return same[i : i+1]
	}
	switch {
	case same != nil:
		return same
	case all != nil:
		return all
	}
	return []*place{nil}
}

// origin names the file of a copy, and its root if another root has that file too.
func (p *place) origin(all []place) string {
	if slices.ContainsFunc(all, func(other place) bool { return other.path == p.path && other.root != p.root }) {
		return p.path + " of " + p.root
	}
	return p.path
}

// readings returns a reading for each choice among the copies that differ. Nothing says which of them a cluster gets last.
func readings(sides [2]*Side) (all []Reading) {
	before, after := sides[policydiff.Old], sides[policydiff.New]
	names := maps.Clone(before.places)
	maps.Copy(names, after.places)
	var disputed []string
	var options [][]choice
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if (len(before.places[name]) < 2 && len(after.places[name]) < 2) || strings.HasPrefix(name, fluxLabel) {
			continue
		}
		some := choices(name, before.places[name], after.places[name])
		if len(some) > 1 {
			disputed = append(disputed, name)
			options = append(options, some)
		}
	}
	if options == nil {
		return []Reading{{Sides: sides}}
	}
	after.warnf("one cluster gets copies that differ: %s; keep one of each", phrase.List(disputed, 3))
	chosen, complete := combinations(options)
	if !complete {
		text := fmt.Sprintf("%s: their copies differ in over %d ways, and not all are compared; keep one of each",
			phrase.List(disputed, 3), maxReadings)
		after.opaque[text] = text
	}
	for _, some := range chosen {
		r := Reading{Sides: [2]*Side{before.clone(), after.clone()}}
		for _, c := range some {
			r.If = append(r.If, c.condition)
			for side, p := range []*place{policydiff.Old: c.before, policydiff.New: c.after} {
				if p != nil {
					p.put(r.Sides[side])
				}
			}
		}
		all = append(all, r)
	}
	return all
}

// combinations returns each way to take one choice of each list. If these are too many, it returns those that take the
// same position in all lists, and false.
func combinations(options [][]choice) (all [][]choice, complete bool) {
	ways, longest := 1, 0
	for _, some := range options {
		ways = min(ways*len(some), maxReadings+1)
		longest = max(longest, len(some))
	}
	complete = ways <= maxReadings
	if !complete {
		ways = min(longest, maxReadings)
	}
	for n := range ways {
		var one []choice
		for _, some := range options {
			one = append(one, some[n%len(some)])
			if complete {
				n /= len(some)
			}
		}
		all = append(all, one)
	}
	return all, complete
}

func (s *Side) clone() *Side {
	c := newSide(s.options)
	c.merge(s)
	c.incomplete = s.incomplete
	return c
}
