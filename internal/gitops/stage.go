package gitops

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"sigs.k8s.io/kustomize/api/types"

	"github.com/varve-net/varve/internal/x/input"
)

// maxNesting is how deep kustomizations, or objects of Flux and Argo CD, include each other.
const maxNesting = 64

// stageCost is what a kustomization counts for in bytes, each time that it is included. kustomize is slow to load one.
const stageCost = 16 << 10

// originKey is the annotation that says from which object one is made. kustomize keeps those with this prefix through
// all patches. Its own annotations of origin would double its time.
const originKey = "internal.config.kubernetes.io/varve-origin"

// stage is a kustomization with all that it names, as kustomize may see it. kustomize sees nothing else. Each name
// in it begins with "./", so that kustomize takes none for a URL.
type stage struct {
	home string
	path string // of the kustomization, or of the object that stands for it
	// strict is the kustomization. In lenient, nothing fails for lack of an object that a gap may have.
	strict, lenient []byte
	served          map[string][]byte   // patches and the like, by the paths that kustomize asks for
	resources       map[string][]staged // by their real paths
	children        []*stage
	listed          []string // the real paths of resources and children, in their order

	gaps    []Part
	odd     []item // what kustomize would refuse, and the command can explain better
	used    []string
	digest  string // of the whole content
	effects string // digest of what it does to objects
	size    int    // bytes, with each base as often as it is included
	free    int    // likewise, the objects that batches may part
	objects int    // likewise
	coupled bool   // what happens to one object may depend on another
	schema  bool   // it changes kustomize's global schema
}

// staged is an object of a resource.
type staged struct {
	name string
	text []byte
	free bool // no reference to or from it matters
}

// rank numbers the files in the order in which kustomize reads them.
func (s *stage) rank(rank map[string]int) {
	children := s.children
	for _, path := range s.listed {
		_, seen := rank[path]
		if !seen {
			rank[path] = len(rank)
		}
		if len(children) > 0 && children[0].home == path {
			if !seen {
				children[0].rank(rank)
			}
			children = children[1:]
		}
	}
}

// nesting is what a kustomization gets from those that include it.
type nesting struct {
	depth     int
	namespace string // for charts that name none; only set for Helm
}

// stager makes a stage.
type stager struct {
	*reader
	*stage
	k       *types.Kustomization
	nesting nesting
	inputs  []string // the resources
	changes []string // the patches and the like
}

// readKustomization parses a folder's kustomization.
func (r *reader) readKustomization(dir string) (*types.Kustomization, *input.Error) {
	path := realPath(kustomizationIn(dir))
	if !r.mayRead(path) {
		return nil, &input.Error{Problem: outside}
	}
	f, k := r.read(path), &types.Kustomization{}
	if f.problem != nil {
		return nil, f.problem
	}
	root, _, err := input.Settings(f.text) // a kustomization is the first document
	if problems := input.Decode(root, new(map[string]any)); len(problems) > 0 {
		return nil, problems[0]
	}
	if err == nil && root != nil {
		err = k.Unmarshal(input.OneLine(root))
	}
	if err != nil {
		return nil, input.AsError(err)
	}
	k.FixKustomization()
	return k, nil
}

// stageFolder stages a folder's kustomization. edit may change it first, as Flux and Argo CD do.
func (r *reader) stageFolder(dir string, n nesting, edit func(*types.Kustomization)) *stage {
	key := dir + "\x00" + n.namespace
	s, known := r.stages[key]
	if s != nil && edit == nil {
		return s
	}
	path := kustomizationIn(dir)
	k, problem := r.readKustomization(dir)
	switch {
	case edit == nil && known:
		problem = &input.Error{Problem: "includes itself", Remedy: "take the folder out of its own resources"}
	case n.depth > maxNesting:
		problem = &input.Error{Problem: fmt.Sprintf("kustomizations include each other over the limit of %d levels", maxNesting)}
	}
	if problem != nil {
		gap := r.broken(path, problem, r.content(dir))
		for _, below := range filesBelow(dir) {
			gap.Paths = append(gap.Paths, r.relative(below))
		}
		return &stage{home: dir, path: path, gaps: []Part{gap}, used: []string{dir, realPath(path)}}
	}
	if edit != nil {
		edit(k)
		return r.newStage(dir, path, k, n)
	}
	r.stages[key] = nil
	r.stages[key] = r.newStage(dir, path, k, n)
	return r.stages[key]
}

func (r *reader) newStage(dir, path string, k *types.Kustomization, n nesting) *stage {
	s := &stager{
		reader:  r,
		k:       k,
		nesting: n,
		stage:   &stage{home: dir, path: path, served: map[string][]byte{}, resources: map[string][]staged{}},
	}
	if own := kustomizationIn(dir); own != "" {
		s.used = []string{dir, realPath(own)}
	}
	k.Resources = slices.Concat(s.each(k.Resources, s.resource), s.helmCharts())
	k.Components = s.each(k.Components, s.component)
	s.transformations()
	k.BuildMetadata, k.SortOptions, k.MetaData = nil, nil, &types.ObjectMeta{} // kustomize refuses one without any field
	s.strict = marshal(k)
	s.lenient = marshal(s.lenientOf(*k))
	renames := k.NamePrefix+k.NameSuffix != ""
	transforms := len(k.Replacements)+len(k.Vars)+len(k.Replicas)+len(k.Transformers)+len(k.Generators)+len(k.Configurations) > 0
	patchesByName := slices.ContainsFunc(k.Patches, func(p types.Patch) bool { return p.Target == nil })
	s.coupled = s.coupled || renames || transforms || patchesByName
	s.size += len(s.strict) + stageCost
	s.digest = digest(slices.Concat([]string{string(s.strict)}, s.inputs, s.changes)...)

	// What is done to the objects of a gap is a part of it.
	k.Resources = nil
	k.Components = nil
	k.Images = nil
	k.Replicas = nil
	k.ConfigMapGenerator = nil
	k.SecretGenerator = nil
	k.GeneratorOptions = nil
	k.CommonAnnotations, k.MetaData, k.TypeMeta = nil, nil, types.TypeMeta{}
	if text := string(marshal(k)); text != "{}" || len(s.changes) > 0 {
		s.effects = digest(append(s.changes, text)...)
	}
	for i := range s.gaps {
		s.gaps[i].Digest = digest(s.gaps[i].Digest, s.effects)
		s.gaps[i].Target.Namespace = cmp.Or(k.Namespace, s.gaps[i].Target.Namespace)
	}
	return s.stage
}

func marshal(v any) []byte {
	text, _ := json.Marshal(v) // it came from JSON
	return text
}

// each stages names, and leaves out those for which f returns "".
func (s *stager) each(names []string, f func(string) string) (out []string) {
	for _, name := range names {
		name = f(name)
		if name != "" {
			out = append(out, name)
		}
	}
	return out
}

const outside = "is outside of the repository"

// remote matches the forms in which kustomize names something on a server.
var remote = regexp.MustCompile(`(?i)^([a-z]+://|git::|[a-z][a-z0-9-]*@|[a-z0-9-]+(\.[a-z0-9-]+)*\.[a-z]{2,}[/:].)`)

// locate returns the real path of a name in the kustomization. If that cannot be read, it adds a gap and returns "".
func (s *stager) locate(name string) string {
	path := name
	if !filepath.IsAbs(path) {
		path = filepath.Join(s.home, name)
	}
	path = realPath(path)
	leadsOutside := !filepath.IsAbs(name) && !s.mayRead(path)
	if s.top == "" && leadsOutside && kustomizationIn(path) != "" {
		s.allowed = append(s.allowed, path)
	}
	switch {
	case s.mayRead(path) && (isFile(path) || isDir(path)):
		s.used = append(s.used, path)
		return path
	case remote.MatchString(name):
		s.addGap(Remote, name, "is not fetched", "keep a copy in the repository, and list that")
	case !s.mayRead(path):
		s.addGap(Remote, name, outside, "move it into the repository")
	default:
		s.addGap(Broken, name, "does not exist", "correct the name")
	}
	return ""
}

// addGap adds a gap for a name in the kustomization.
func (s *stager) addGap(gap Gap, name, problem, remedy string, content ...string) {
	s.gaps = append(s.gaps, s.gapFor(gap, name, problem, remedy, content...))
}

func (s *stager) gapFor(gap Gap, name, problem, remedy string, content ...string) Part {
	line := 0
	if f := s.files[realPath(s.path)]; f != nil {
		if before, _, ok := strings.Cut(string(f.text), name); ok {
			line = 1 + strings.Count(before, "\n")
		}
	}
	p := s.gap(gap, s.path, line, fmt.Sprintf("%.200q %s", name, problem), remedy, append(content, name)...)
	p.Target.Entry = name
	return p
}

func (s *stager) ref(path string) string { return "./" + relative(s.home, path) }

func (s *stager) resource(name string) string {
	if s.renderings[name] != nil {
		s.addResource(name)
		return s.ref(name)
	}
	path := s.locate(name)
	switch {
	case path == "":
		return ""
	case isDir(path):
		return s.include(name, path)
	}
	s.addResource(path)
	return s.ref(path)
}

func (s *stager) addResource(path string) {
	items, gaps := s.items(path)
	s.gaps, s.listed, s.resources[path] = append(s.gaps, gaps...), append(s.listed, path), nil
	for i, it := range items {
		if it.Kind == "" || it.Name == "" || it.IsTwo() {
			s.odd = append(s.odd, it)
			continue
		}
		origin := s.relative(path) + "#" + strconv.Itoa(i)
		s.origins[origin] = it
		text := input.OneLine(With(it.Node, scalar(origin), "metadata", "annotations", originKey))
		free := it.Class != input.Other || it.IsWorkload() || IsDeployer(it.Object)
		s.resources[path] = append(s.resources[path], staged{it.Name, text, free})
		if free {
			s.free++
		}
		s.inputs = append(s.inputs, string(text))
		s.size, s.objects = s.size+len(text), s.objects+1
	}
	s.inputs = append(s.inputs, "")
}

func (s *stager) component(name string) string {
	path := s.locate(name)
	if path == "" {
		return ""
	}
	name = s.include(name, path)
	if name != "" && s.children[len(s.children)-1].effects != "" {
		s.changes = append(s.changes, s.children[len(s.children)-1].effects)
	}
	return name
}

func (s *stager) include(name, dir string) string {
	if kustomizationIn(dir) == "" {
		s.addGap(Broken, name, "is no folder with a kustomization", "add a kustomization.yaml, or list its files", s.content(dir))
		return ""
	}
	inner := nesting{depth: s.nesting.depth + 1}
	if s.Helm != nil {
		inner.namespace = cmp.Or(s.k.Namespace, s.nesting.namespace)
	}
	child := s.stageFolder(dir, inner, nil)
	if !s.spend((len(child.gaps) + len(child.odd) + len(child.used)) << 8) { // bases that include each other twice double these on each level
		return ""
	}
	s.gaps, s.odd, s.used = append(s.gaps, child.gaps...), append(s.odd, child.odd...), append(s.used, child.used...)
	if child.strict == nil {
		return ""
	}
	s.children, s.listed, s.inputs = append(s.children, child), append(s.listed, dir), append(s.inputs, child.digest)
	s.size, s.objects, s.free = s.size+child.size, s.objects+child.objects, s.free+child.free
	s.coupled, s.schema = s.coupled || child.coupled, s.schema || child.schema
	return s.ref(dir)
}

// serve gives kustomize a text as a file, and returns its name.
func (s *stager) serve(text []byte) string {
	name := "./#" + strconv.Itoa(len(s.served))
	s.served[filepath.Join(s.home, name)] = text
	s.size += len(text)
	return name
}
