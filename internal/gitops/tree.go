package gitops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/varve-net/varve/internal/gitops/charts"
	"github.com/varve-net/varve/internal/x/input"
)

// ErrNoFiles is returned by [Find] for a folder without manifests.
var ErrNoFiles = errors.New("has no files")

// Options of [Find].
type Options struct {
	// Stdin is read for the path "-".
	Stdin io.Reader
	// Recursive also reads the subfolders of a folder that has manifests of its own.
	Recursive bool
	// Complete puts the manifests that the walk passes over into [Tree.Unread], and not into the notes.
	Complete bool
	// Variables are for those that have no value in the repository.
	Variables map[string]string
	// Charts is a folder with the rendered output of releases. ChartsFlags names it in remedies.
	Charts, ChartsFlags string
	// ChartsShared says that Charts also stands for another revision. A release is then a gap beside its output.
	ChartsShared bool
	// Helm renders the releases that Charts lacks. It may be nil.
	Helm *charts.Helm
	// SkipCilium keeps Helm from rendering a gap with [Part.OfCilium].
	SkipCilium bool
	// Checkout is set if the paths are in a copy of a git revision.
	Checkout *Checkout
	// Aside also returns the parts with the gaps from [Aside] on, and takes a folder without manifests.
	Aside bool
}

// Checkout is a folder with the files of a git revision.
type Checkout struct {
	Top, Revision string
	// Remotes are the URLs of the repository.
	Remotes []string
	// Unreleased reports whether some paths may have changed since the version in a Chart.yaml has. It may be nil.
	Unreleased func(chartFile string, paths []string) bool
}

// Gap says why a part is not read.
type Gap uint8

// The gaps.
const (
	None      Gap = iota
	Broken        // it cannot be parsed or rendered
	Encrypted     // by SOPS
	Remote        // it is outside the repository, or a plugin makes it
	Chart         // only Helm can render it
	Missing       // an object names a folder of its repository, and that is not at hand
	Aside         // nothing that was read deploys it, but it may hold policy
	Unlisted      // the kustomization in its folder does not list it
	Paused        // the object tells Flux or Argo CD to skip it
	Setting       // it says where or from which version something is deployed; only a change of it matters
)

// Part is a file as it is deployed, or a gap.
type Part struct {
	// File has an Err exactly if there is a gap.
	input.File
	Gap Gap
	// Subject names a gap, and Digest changes whenever its content may. Neither depends on where the tree is.
	Subject, Digest string
	// Root names the root, relative to the argument.
	Root string
	// Target says where the part is deployed.
	Target Target
	// Named says that the file is an argument itself.
	Named bool
	// Paths has the file, or the files that a gap hides, relative to the argument.
	Paths []string
	// Stray is set unless the root has objects of Flux or Argo CD. It is the file or folder at which the root begins.
	Stray string
	// Kept says that Flux or Argo CD does not delete an object that is removed.
	Kept bool
	// OfCilium says that the gap is an object for Cilium's chart.
	OfCilium bool
	// Variables of the text that have no value.
	Variables Unknown
	// Unrendered names the release, if the gap is one that Helm was to render. Releases has such names of those that
	// lead to a file.
	Unrendered string
	Releases   []string

	// rendered waits for Helm, and returns the parts that replace this gap.
	rendered func() []Part
	// rendering is the output of Helm from which the part is made.
	rendering *rendering
	// path is the real path of a gap's file.
	path string
	// holds may keep a change of the part from the cluster.
	holds     []*hold
	isCarrier bool
}

// Tree is what [Find] has read.
type Tree struct {
	Parts []Part
	// Deployed has the files and folders that Flux or Argo CD deploy, relative to the argument. Managed says that there
	// are some, and that all are known.
	Deployed map[string]bool
	Managed  bool
	// Paused names the objects with that gap.
	Paused []*input.Error
	// Notes tell the user what was left out, and why.
	Notes []string
	// Unread is empty without [Options.Complete]. Each text names manifests and a remedy.
	Unread []string

	held         map[string]*held // by root and object
	valueHolders map[string]bool
}

// Find reads files, standard input and folders. docs/policy/manifests.md has the rules. The error is for an argument that
// cannot be read at all, or for input past a limit.
func Find(ctx context.Context, paths []string, opt Options) (*Tree, error) {
	f := &finder{ctx: ctx, Options: opt, files: map[string]*file{}, renderings: map[string]*rendering{}, namedCharts: map[string]bool{}}
	f.helmInputs, f.valueHolders = map[string]bool{}, map[string]bool{}
	defer f.jobs.Wait()
	var units []*unit
	var readers []*reader
	for _, path := range paths {
		r, err := f.walk(path)
		if err != nil {
			return nil, err
		}
		if len(r.units) == 0 && !opt.Aside {
			return nil, fmt.Errorf("%s: %w %s", path, ErrNoFiles, strings.Join(suffixes, ", "))
		}
		units, readers = append(units, r.units...), append(readers, r)
	}
	if problem := tooLarge(paths, units); problem != nil {
		return &Tree{Parts: []Part{{File: input.File{Name: problem.Source, Err: problem}, Gap: Broken, Named: true}}}, nil
	}
	f.roots = rootsOf(units)
	t, used := &Tree{Managed: isManaged(f.roots), Deployed: map[string]bool{}}, map[string]bool{}
	t.Parts, t.valueHolders = f.parts(), f.valueHolders
	t.takeHolds()
	for _, root := range f.roots {
		for _, path := range slices.Concat(root.used, root.entries) {
			used[path] = true
		}
		for _, b := range root.builds {
			for _, path := range b.used {
				t.Deployed[root.relative(path)] = t.Deployed[root.relative(path)] || b.by != nil
			}
		}
	}
	for _, r := range readers {
		t.Parts = append(t.Parts, r.leftOut(used)...)
	}
	t.Parts = slices.DeleteFunc(t.Parts, func(p Part) bool { // the output of Helm, or its gap, stands for these
		isLeftOut := p.Gap == Aside || p.Gap == Unlisted
		return isLeftOut && slices.ContainsFunc(upwards(p.path), func(path string) bool { return f.helmInputs[path] })
	})
	if opt.Aside {
		t.Parts = append(t.Parts, unstableGaps(t.Parts)...)
	}
	for _, p := range t.Parts {
		if p.Gap == Paused {
			t.Paused = append(t.Paused, p.Err)
		}
	}
	if !opt.Aside {
		t.Parts = slices.DeleteFunc(t.Parts, func(p Part) bool { return p.Gap >= Aside })
	}
	t.Notes, t.Unread = f.notes, f.unread
	return t, f.err
}

// finder is the state of one call of Find.
type finder struct {
	Options
	ctx         context.Context
	unread      []string
	files       map[string]*file // by their real paths
	bytes       int              // of all files
	parsedBytes int
	output      int // bytes that rendering and variables have made
	builds      int
	roots       []*root
	notes       []string
	err         error // ends the work

	jobs         sync.WaitGroup
	renderings   map[string]*rendering // by their paths
	namedCharts  map[string]bool       // folders that a release or another chart uses
	helmInputs   map[string]bool       // the files and folders from which Helm renders
	valueHolders map[string]bool       // the names of the objects with the values of a release
}

func (f *finder) notef(format string, args ...any) {
	if note := fmt.Sprintf(format, args...); !slices.Contains(f.notes, note) {
		f.notes = append(f.notes, note)
	}
}

// passOver reports manifests that the walk does not read.
func (f *finder) passOver(format string, args ...any) {
	if f.Complete {
		f.unread = append(f.unread, fmt.Sprintf(format, args...))
	} else {
		f.notef(format, args...)
	}
}

// spend counts output, and reports whether the work may go on.
func (f *finder) spend(bytes int) bool {
	f.output += bytes
	if f.err == nil && f.output > input.MaxTotalBytes {
		f.err = fmt.Errorf("kustomizations and variables make more than the limit of %d MiB; name a smaller folder", input.MaxTotalBytes>>20)
	}
	return f.err == nil
}

// Files returns the files for a command that takes objects of one class. A gap is a file with an Err, and so is a
// file in which such an object depends on a variable without a value. The charts and folders that a named file
// refers to are no gaps: the command takes just that file.
func (t *Tree) Files(wanted input.Class) (files []input.File) {
	for _, p := range t.Parts {
		isReference := p.Gap == Chart || p.Gap == Missing || p.Gap == Remote
		if p.Named && p.Unrendered == "" && isReference {
			continue
		}
		if problem := p.Undecided(func(o input.Object) bool { return wanted != input.Unknown && o.Class == wanted }); problem != nil {
			p.File = input.File{Name: p.Name, Err: problem}
		}
		files = append(files, p.File)
	}
	return files
}

// Undecided returns an error if a wanted object depends on a variable without a value.
func (p Part) Undecided(wanted func(input.Object) bool) *input.Error {
	if len(p.Variables) == 0 {
		return nil
	}
	for o, err := range p.Objects() {
		if err != nil || !wanted(o) {
			continue
		}
		if names, line := p.Variables.In(o.Node); names != nil {
			problem, remedy := Lacking(names)
			return &input.Error{Source: p.Name, Line: line, Problem: NameOf(o) + " is undecided: " + problem, Remedy: remedy}
		}
	}
	return nil
}

// gap returns a part that is not read. Its subject is the name of its file, unless the caller knows a better one.
func (r *reader) gap(gap Gap, path string, line int, problem, remedy string, content ...string) Part {
	name := r.shown(path)
	path = r.ownerOf(path)
	return Part{
		File: input.File{Name: name, Err: &input.Error{Source: name, Line: line, Problem: problem, Remedy: remedy}},
		Gap:  gap, Subject: r.relative(path), Digest: digest(content...), Paths: []string{r.relative(path)}, path: path,
	}
}

// unlistable returns the part for a folder whose files are not known.
func (r *reader) unlistable(dir string, err error) Part {
	return r.gap(Missing, dir, 0, "the folder cannot be listed: "+r.renamed(err).Error(), "make it readable", r.relative(dir))
}

// broken returns the part for a file that cannot be used.
func (r *reader) broken(path string, problem *input.Error, content ...string) Part {
	p := r.gap(Broken, path, problem.Line, problem.Problem, problem.Remedy, content...)
	p.Err.Path = problem.Path
	return p
}
