package gitops

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/varve-net/varve/internal/x/input"
)

// maxBuilds is how many objects of Flux and Argo CD one command follows.
const maxBuilds = 16384

// item is an object with the real path of its file.
type item struct {
	path string
	input.Object
}

// build is what one run of a tool deploys.
type build struct {
	items []item
	gaps  []Part
	used  []string
	// excluded has the files and subfolders of its folder that its tool leaves out.
	excluded []string
	// pending completes it.
	pending func()
	// plain has files that no tool changes. They are parsed only if they may need it.
	plain []string

	by        *item  // the object of Flux or Argo CD; nil for a unit
	namespace string // for objects that name none
	cluster   string // as in [Target]
	sources   []string
	releases  []string // whose output leads to it
	depth     int
	holds     []*hold
}

// root is a unit with all that it leads to.
type root struct {
	*unit
	entries  []string // of the unit, without those that another root includes
	builds   []*build
	used     []string
	objects  map[string][]item // what others refer to, by kind and name
	seen     map[string]bool
	versions Unknown
}

// rootsOf follows the units, and returns those that no other one includes, in their order.
func rootsOf(units []*unit) []*root {
	var roots []*root
	used := map[string]bool{}
	add := func(r *root) {
		roots = append(roots, r)
		for _, path := range r.used {
			used[path] = true
		}
	}
	free := func(paths []string) []string {
		return slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return used[path] })
	}
	for _, u := range likelyRootsFirst(units) {
		if entries := free(u.entries); len(entries) > 0 {
			add(u.follow(entries))
		}
	}
	followed := roots
	roots, used = nil, map[string]bool{}
	for _, r := range slices.Backward(followed) { // a later root may include an earlier one
		switch entries := free(r.entries); {
		case len(entries) == len(r.entries):
			add(r)
		case len(entries) > 0:
			add(r.follow(entries))
		}
	}
	roots = withoutExcluded(roots)
	order := map[*unit]int{}
	for i, u := range units {
		order[u] = i
	}
	slices.SortFunc(roots, func(a, b *root) int { return cmp.Compare(order[a.unit], order[b.unit]) })
	return roots
}

// withoutExcluded drops what a tool leaves out of a folder that it deploys, unless that deploys something itself.
func withoutExcluded(roots []*root) []*root {
	excluded := map[string]bool{}
	for _, r := range roots {
		for _, b := range r.builds {
			for _, path := range b.excluded {
				excluded[path] = true
			}
		}
	}
	isExcluded := func(path string) bool {
		return slices.ContainsFunc(upwards(path), func(above string) bool { return excluded[above] })
	}
	return slices.DeleteFunc(roots, func(r *root) bool {
		isArgument := r.kind == namedFile || (r.dir == r.reader.dir && r.kind != plainFiles)
		if len(r.builds) != 1 || isArgument {
			return false
		}
		r.entries = slices.DeleteFunc(slices.Clone(r.entries), isExcluded)
		r.builds[0].plain = slices.DeleteFunc(slices.Clone(r.builds[0].plain), isExcluded)
		return len(r.entries) == 0
	})
}

func isManaged(roots []*root) (managed bool) {
	for _, r := range roots {
		for _, b := range r.builds {
			if b.by != nil && b.by.Kind == "ApplicationSet" && len(b.gaps) > 0 {
				return false
			}
			managed = managed || (b.by != nil && len(b.used) > 0)
		}
	}
	return managed
}

var pathField = regexp.MustCompile(`\bpath: *["']?([^\s"',}]+)`)

// likelyRootsFirst saves work: what a root includes need not be followed by itself.
func likelyRootsFirst(units []*unit) []*unit {
	named, own := map[string]bool{}, map[*unit]bool{}
	for _, u := range units {
		files := u.entries
		if u.kind == kustomization {
			files, _, _ = list(u.dir) // the walk has listed it
		}
		for _, path := range files {
			if u.kind == namedFile || !isManifest(path) || !u.read(path).mentions(fluxGroup, argoGroup) {
				continue
			}
			for _, match := range pathField.FindAllSubmatch(u.read(path).text, -1) {
				dir := filepath.Join(cmp.Or(u.top, u.reader.dir), string(match[1]))
				named[dir], own[u] = true, own[u] || within(dir, u.dir)
			}
		}
	}
	rank := map[*unit]int{}
	for _, u := range units {
		if own[u] {
			rank[u] = -1
		} else if slices.ContainsFunc(upwards(u.dir), func(dir string) bool { return named[dir] }) {
			rank[u] = 1
		}
	}
	return slices.SortedStableFunc(slices.Values(units), func(a, b *unit) int { return cmp.Compare(rank[a], rank[b]) })
}

func (u *unit) follow(entries []string) *root {
	r := &root{unit: u, entries: entries, objects: map[string][]item{}, seen: map[string]bool{}, versions: Unknown{}}
	first := &build{}
	switch u.kind {
	case kustomization:
		first = u.render(u.stageFolder(u.dir, nesting{}, nil))
	case chartFolder:
		first = u.localChart(u.dir)
	default:
		first.plain = entries
	}
	level := []*build{first}
	for len(level) > 0 && r.err == nil {
		for _, b := range level {
			b.wait()
			r.register(r.itemsOf(b))
		}
		var next []*build
		for _, b := range level {
			next = append(next, r.deployedBy(b)...)
		}
		r.builds, level = append(r.builds, level...), next
	}
	for _, b := range r.builds {
		r.used = append(r.used, b.used...)
	}
	return r
}

// deployedBy returns the builds that the objects of Flux and Argo CD in a build ask for.
func (r *root) deployedBy(b *build) (builds []*build) {
	items := slices.DeleteFunc(r.itemsOf(b), func(it item) bool { return !IsDeployer(it.Object) || b.skips(it) })
	if len(items) == 0 {
		return nil
	}
	items = r.variablesOf(b).inItems(items)
	if b.by == nil {
		// An object that deploys its own folder has the last word on it, with its patches and variables.
		for _, it := range items {
			if dir := r.folderOf(it, b, Text(it.Node, "spec", "path")); it.Kind != fluxKind || dir == "" || !within(dir, r.dir) {
				continue
			}
			if own := r.deploy(it, b); len(own) == 1 && slices.Contains(own[0].used, cmp.Or(it.plainIn(b), r.dir)) {
				*b = build{plain: slices.DeleteFunc(slices.Clone(b.plain), func(path string) bool { return slices.Contains(own[0].used, path) })}
				return append(own, r.deployedBy(b)...)
			}
			clear(r.seen)
		}
	}
	for _, it := range items {
		builds = append(builds, r.deploy(it, b)...)
	}
	return builds
}

func (it item) plainIn(b *build) string {
	if slices.Contains(b.plain, it.path) {
		return it.path
	}
	return ""
}

// IsDeployer reports whether an object is one by which Flux or Argo CD deploys others. [Find] follows those.
func IsDeployer(o input.Object) bool {
	return is(o, fluxGroup, fluxKind) || is(o, argoGroup, "Application", "ApplicationSet")
}

func (r *root) deploy(it item, parent *build) (builds []*build) {
	key := digest(it.Kind, it.Namespace, Canonical(At(it.Node, "spec"), false))
	if r.seen[key] || r.err != nil {
		return nil
	}
	r.seen[key] = true
	r.finder.builds++
	if r.finder.builds > maxBuilds || parent.depth >= maxNesting {
		r.err = fmt.Errorf("%s: objects of Flux and Argo CD lead to over the limit of %d others, or of %d levels; name a smaller folder",
			r.shown(it.path), maxBuilds, maxNesting)
		return nil
	}
	switch it.Kind {
	case fluxKind:
		builds = []*build{r.flux(it, parent)}
	case "Application":
		builds = r.application(it, parent)
	default:
		builds = r.applicationSet(it, parent)
	}
	if it.Kind != "ApplicationSet" { // its Applications have their own
		h := r.newHold(it, r.sourceOf(it, At(it.Node, "spec", "sourceRef")))
		for _, b := range builds {
			b.holds = []*hold{h}
		}
	}
	for _, b := range builds {
		b.by, b.depth, b.cluster = cmp.Or(b.by, &it), parent.depth+1, cmp.Or(b.cluster, parent.cluster)
		b.sources = append(b.sources, parent.sources...)
		b.releases = r.releasesOf(parent, it.path)
	}
	return builds
}

// about returns a gap that an object stands for.
func (r *reader) about(it item, gap Gap, problem, remedy string, content ...string) Part {
	p := r.gap(gap, it.path, it.Line, NameOf(it.Object)+": "+problem, remedy, content...)
	p.Subject = NameOf(it.Object)
	return p
}

// setting returns the gap for a value of an object whose change varve cannot follow.
func (r *reader) setting(it item, what, remedy string, values ...string) Part {
	p := r.about(it, Setting, "it changes "+what, remedy, values...)
	p.Subject += " " + what
	return p
}

const (
	versionChange = "the version that it deploys, and varve reads only the files at hand"
	versionRemedy = "compare the two versions as OLD and NEW"
	clusterChange = "the cluster that it deploys to"
)
