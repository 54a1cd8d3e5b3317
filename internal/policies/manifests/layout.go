package manifests

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/x/input"
)

// distance says how sure it is that two units are in different clusters.
type distance uint8

const (
	together distance = iota
	likelyTogether
	likelyApart
	apart
)

// clustersFolder has a subfolder for each cluster, by the convention of Flux.
const clustersFolder = "clusters"

// layout says which roots of two sources may be in one cluster.
type layout struct {
	sources    [2]*Source
	units      []*unit // the largest first
	incomplete bool    // policies are left out
}

// unit is a root, or all roots with one named destination.
type unit struct {
	roots     []string
	folder    []string // the names in the path of the first root
	target    gitops.Target
	changed   bool
	size      int
	distances map[*unit]distance // without those that are together
}

// overlap is what two units have in common on one side.
type overlap struct {
	objects      int  // with the same name, without Namespaces
	fromBase     int  // those that come from the same file
	baseWorkload bool // one of these is a workload
	related      bool // two copies differ, or the change concerns their namespace
}

// pair is two units, in the order of the layout.
type pair struct{ first, second *unit }

func newLayout(sources [2]*Source) *layout {
	l := &layout{sources: sources, units: unitsOf(sources)}
	touched := l.noteChanges()
	for _, source := range sources {
		l.measure(source, touched)
	}
	return l
}

func unitsOf(sources [2]*Source) []*unit {
	type key struct{ root, cluster string }
	units := map[key]*unit{}
	for _, source := range sources {
		for _, root := range source.roots {
			side, k := source.sides[root], key{root: root}
			if isNamed(side.target) {
				k = key{cluster: side.target.Cluster}
			}
			if units[k] == nil {
				folder := strings.Split(filepath.ToSlash(folderOf(root, side.target)), "/")
				units[k] = &unit{folder: folder, target: side.target, distances: map[*unit]distance{}}
			}
			u := units[k]
			u.size += len(side.places)
			u.target.Deployed = u.target.Deployed || side.target.Deployed
			if !slices.Contains(u.roots, root) {
				u.roots = append(u.roots, root)
			}
		}
	}
	return slices.SortedFunc(maps.Values(units), func(a, b *unit) int {
		return cmp.Or(cmp.Compare(b.size, a.size), cmp.Compare(a.roots[0], b.roots[0]))
	})
}

func isNamed(t gitops.Target) bool { return t.Cluster != "" && t.Cluster != gitops.EachCluster }

func folderOf(root string, t gitops.Target) string {
	return strings.TrimSuffix(root, " ("+t.Cluster+")")
}

// placesOf returns the copies that a unit has in a source.
func (s *Source) placesOf(u *unit) map[string][]place {
	all := map[string][]place{}
	for _, root := range u.roots {
		if side := s.sides[root]; side != nil {
			for name, copies := range side.places {
				all[name] = append(all[name], copies...)
			}
		}
	}
	return all
}

// noteChanges marks the units that change. It returns the namespaces of the objects that do; "" for the cluster-wide ones.
func (l *layout) noteChanges() map[string]bool {
	touched := map[string]bool{}
	for _, u := range l.units {
		for _, root := range u.roots {
			before, after := l.sources[0].sides[root], l.sources[1].sides[root]
			addedOrRemoved := before == nil || after == nil
			u.changed = u.changed || addedOrRemoved || !before.equals(after)
		}
		places := [2]map[string][]place{l.sources[0].placesOf(u), l.sources[1].placesOf(u)}
		for side := range places {
			for name, copies := range places[side] {
				if !sameCopies(copies, places[1-side][name]) {
					touched[copies[0].namespace] = true
				}
			}
		}
	}
	return touched
}

// measure raises the distances between the units that one source has.
func (l *layout) measure(s *Source, touched map[string]bool) {
	type owner struct {
		*unit
		place
	}
	hasGap := map[string]bool{}
	for _, g := range s.gaps {
		hasGap[g.Root] = hasGap[g.Root] || g.Gap < gitops.Aside
	}
	var present []*unit
	sizes, owners, overlaps := map[*unit]int{}, map[string][]owner{}, map[pair]overlap{}
	for _, u := range l.units {
		places := s.placesOf(u)
		if len(places) > 0 || slices.ContainsFunc(u.roots, func(root string) bool { return hasGap[root] }) {
			present = append(present, u)
		}
		for name, copies := range places {
			if copies[0].class != namespacePart {
				sizes[u]++
			}
			for _, other := range owners[name] {
				both := pair{other.unit, u}
				overlaps[both] = overlaps[both].with(other.place, copies[0], touched)
			}
			if !strings.HasPrefix(name, fluxLabel) {
				owners[name] = append(owners[name], owner{u, copies[0]})
			}
		}
	}
	for i, a := range present {
		for _, b := range present[i+1:] {
			d, known := s.byDeployers(a, b)
			if !known {
				d = overlaps[pair{a, b}].distance(sizes[a], sizes[b], a.target.Deployed && b.target.Deployed)
			}
			if d > a.distances[b] {
				a.distances[b], b.distances[a] = d, d
			}
		}
	}
}

// with adds two copies of one object.
func (o overlap) with(a, b place, touched map[string]bool) overlap {
	o.related = o.related || a.digest != b.digest
	if a.class == namespacePart { // applications of one cluster often bring the same namespace
		return o
	}
	o.objects++
	nearChange := a.namespace == "" || touched[a.namespace] || touched[""]
	o.related = o.related || nearChange
	if a.path == b.path {
		o.fromBase++
		o.baseWorkload = o.baseWorkload || a.class == workloadObject
	}
	return o
}

// distance judges two units by their objects. deployed says that Flux or Argo CD deploy both, and name no two clusters.
func (o overlap) distance(sizeA, sizeB int, deployed bool) distance {
	half := min(sizeA, sizeB) / 2
	overlays := o.baseWorkload && o.fromBase > half
	sameObjects := o.objects == sizeA && o.objects == sizeB && o.objects > 0
	alike := o.objects > max(half, 1) || sameObjects
	if deployed {
		switch {
		case overlays:
			return likelyApart
		case alike && (o.related || o.objects > 1), o.related && o.fromBase > 0:
			return likelyTogether
		}
		return together
	}
	switch {
	case overlays:
		return apart
	case o.fromBase > 0, alike && o.related, o.objects > 1 && o.objects == min(sizeA, sizeB):
		return likelyApart
	case o.related, alike && o.objects > 1:
		return likelyTogether
	}
	return together
}

// byDeployers returns the distance of two units, if the objects of Flux and Argo CD tell it.
func (s *Source) byDeployers(a, b *unit) (d distance, known bool) {
	if !a.target.Deployed || !b.target.Deployed {
		return together, false
	}
	if !isNamed(a.target) && !isNamed(b.target) {
		return s.byFolders(a, b)
	}
	isName := func(t gitops.Target) bool { return t.Cluster != "" && !strings.Contains(t.Cluster, "://") }
	switch {
	case a.target.Cluster == gitops.EachCluster || b.target.Cluster == gitops.EachCluster:
		return together, false
	case isName(a.target) != isName(b.target): // the name may stand for that server
		return likelyApart, true
	}
	return apart, true
}

// byFolders is byDeployers for units that name no destination. Each may be for a cluster with its own Flux or Argo CD.
func (s *Source) byFolders(a, b *unit) (d distance, known bool) {
	others := s.deployers[strings.Join(b.folder, "/")]
	for name, paths := range s.deployers[strings.Join(a.folder, "/")] {
		if other, twice := others[name]; twice && other != paths {
			return apart, true
		}
	}
	if a.cluster() != "" && b.cluster() != "" && a.cluster() != b.cluster() {
		return apart, true
	}
	return together, false
}

// noteDeployer notes the paths that an object of Flux or Argo CD deploys. One cluster cannot have it with two lists of paths.
func (s *Source) noteDeployer(p gitops.Part, o input.Object) {
	if !gitops.IsDeployer(o) || p.Target.Cluster != "" {
		return
	}
	paths := []string{gitops.Text(o.Node, "spec", "path"), gitops.Text(o.Node, "spec", "source", "path")}
	for _, source := range gitops.Items(o.Node, "spec", "sources") {
		paths = append(paths, gitops.Text(source, "path"))
	}
	for i, path := range paths {
		paths[i] = filepath.Clean(path)
	}
	folder := filepath.ToSlash(p.Root)
	if s.deployers[folder] == nil {
		s.deployers[folder] = map[string]string{}
	}
	s.deployers[folder][gitops.NameOf(o)] = strings.Join(paths, "\n")
}

// cluster returns NAME if the unit is in a folder clusters/NAME, and else "".
func (u *unit) cluster() string {
	i := slices.Index(u.folder, clustersFolder)
	if i < 0 || i+1 == len(u.folder) {
		return ""
	}
	return u.folder[i+1]
}

func (u *unit) hasRival(limit distance) bool {
	for _, d := range u.distances {
		if d >= limit {
			return true
		}
	}
	return false
}

// likeness counts the names that the paths of two units share. A destination counts as such a name.
func (u *unit) likeness(other *unit) (n int) {
	for _, name := range u.folder {
		if slices.Contains(other.folder, name) || name == other.target.Cluster {
			n++
		}
	}
	if slices.Contains(other.folder, u.target.Cluster) {
		n++
	}
	return n
}
