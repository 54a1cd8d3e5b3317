package gitops

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/gitops/charts"
	"github.com/varve-net/varve/internal/x/input"
)

// job is what Helm needs to render a release.
type job struct {
	charts.Release
	chart charts.Chart
	// folder is set for a chart that no object names.
	folder string
	// dirs has the real paths of the chart's folder, of its dependencies, and of what its links lead to.
	dirs []string
	// defaults replace the chart's own values, if there are any. values follow.
	defaults, values []layer
	// pinned is set for a chart that Flux builds only when its version changes.
	pinned *pinnedChart
	// hooks has a word of each kind of hook that the deployer runs.
	hooks []string
	// err is the first reason why the release cannot be rendered.
	err error
}

// deployHooks are the hooks that run when a release is installed or upgraded.
var deployHooks = []string{"install", "upgrade"}

func (j *job) fail(err error) { j.err = cmp.Or(j.err, err) }

func (j *job) failf(format string, args ...any) { j.fail(fmt.Errorf(format, args...)) }

// paths returns the files and folders of the repository from which the job renders.
func (j *job) paths() []string {
	paths := slices.Clone(j.dirs)
	for _, l := range slices.Concat(j.defaults, j.values) {
		if l.path != "" {
			paths = append(paths, l.path)
		}
	}
	return paths
}

// layer is a file of values. It may be in a chart that is not yet fetched. read must not use the reader.
type layer struct {
	name string
	read func(charts.Files) ([]byte, error)
	// path is the real path of a file of the repository.
	path string
	// parameter is set if the text is one value.
	parameter *charts.Parameter
	// parsed replaces the text. Several layers may share it.
	parsed charts.Values
}

func textLayer(name string, text []byte) layer {
	return layer{name: name, read: func(charts.Files) ([]byte, error) { return text, nil }}
}

func parameterLayer(p charts.Parameter) layer {
	l := textLayer(p.Path, []byte(p.Value))
	l.parameter = &p
	return l
}

// fieldLayer is for a field that has values, or their text.
func fieldLayer(n *yaml.Node, key string) layer {
	if value := At(n, key); value != nil && value.Kind != yaml.ScalarNode {
		return textLayer(key, input.OneLine(value))
	}
	return textLayer(key, []byte(Text(n, key)))
}

var errNoFile = errors.New("there is no such file")

func chartLayer(name string, optional bool) layer {
	return layer{name: name, read: func(files charts.Files) ([]byte, error) {
		text, ok := files[strings.TrimPrefix(path.Clean(name), "/")]
		if !ok && !optional {
			return nil, errNoFile
		}
		return text, nil
	}}
}

// fileLayer is for a file of the repository. name is how the manifest names it.
func (r *reader) fileLayer(name, path string, optional bool) layer {
	optional = optional && (r.Checkout == nil || isManifest(path)) // a checkout lacks most other files
	var text []byte
	var err error
	switch path = realPath(path); {
	case !r.mayRead(path):
		err = errors.New("the file " + outside)
	case !isFile(path) && optional:
	case !isFile(path):
		err = errNoFile
	case r.read(path).problem != nil:
		err = r.read(path).problem
	default:
		text = r.read(path).text
	}
	return layer{name: name, path: path, read: func(charts.Files) ([]byte, error) { return text, err }}
}

func merged(layers []layer, files charts.Files) (charts.Values, error) {
	values := charts.Values{}
	for _, l := range layers {
		text, err := l.read(files)
		switch {
		case err != nil:
		case l.parameter != nil:
			p := *l.parameter
			p.Value = string(text)
			if err := values.Set(p); err != nil {
				return nil, err
			}
		case l.parsed != nil:
			values.Add(l.parsed)
		default:
			err = values.Merge(text)
		}
		if err != nil {
			return nil, fmt.Errorf("the values in %.200q: %w", l.name, err)
		}
	}
	return values, nil
}

// runHelm may run beside the reader.
func (f *finder) runHelm(j *job) (out charts.Output, err error) {
	if j.err != nil {
		return out, j.err
	}
	files, err := f.Helm.Load(f.ctx, j.chart)
	if err != nil {
		return out, err
	}
	if j.defaults != nil {
		defaults, err := merged(j.defaults, files)
		if err != nil {
			return out, err
		}
		files["values.yaml"] = defaults.Text()
	}
	values, err := merged(j.values, files)
	if err != nil {
		return out, err
	}
	return f.Helm.Render(f.ctx, files, values, j.Release)
}

// rendering is the output of Helm. It has a path as a file does, but is only in memory.
type rendering struct {
	owner        string // the file that asks for it
	release      string // as in Part.Unrendered
	namespace    string
	items        []item
	unstable     []string // as in charts.Output
	hookPolicies []string // their effects
}

// key names the release in each copy of the tree.
func (j *job) key() string { return cmp.Or(j.folder, j.Namespace+"/"+j.Name) }

// start begins to render a release that the file owner asks for. wait returns the path of the output.
func (r *reader) start(j *job, owner string) (wait func() (string, error)) {
	for _, path := range j.paths() {
		r.helmInputs[path] = true
	}
	var output charts.Output
	var err error
	done := make(chan struct{})
	r.jobs.Go(func() {
		defer close(done)
		output, err = r.runHelm(j)
	})
	return func() (string, error) {
		<-done
		if err != nil {
			r.err = cmp.Or(r.err, r.ctx.Err())
			return "", err
		}
		path := fmt.Sprintf("%s#%.8x", owner, digest(string(output.Text), j.key(), fmt.Sprint(j.hooks, j.Deployer, output.Unstable)))
		if r.renderings[path] != nil {
			return path, nil
		}
		objects, problem := r.keep(path, output.Text, nil).parse()
		if problem != nil {
			return "", fmt.Errorf("helm's output: %w", problem)
		}
		out := &rendering{owner: r.ownerOf(owner), release: j.key(), namespace: j.Namespace, unstable: output.Unstable}
		for _, o := range objects {
			j.take(out, item{path, o})
		}
		r.renderings[path] = out
		r.names[path] = fmt.Sprintf("%s (release %s)", r.shown(owner), j.Name)
		return path, nil
	}
}

// ownerOf returns the file that asks for a rendering. Each other path is its own owner.
func (r *reader) ownerOf(path string) string {
	if out := r.renderings[path]; out != nil {
		return out.owner
	}
	return path
}

// releasesOf returns the releases that lead to a file of a build.
func (r *reader) releasesOf(b *build, path string) []string {
	if out := r.renderings[path]; out != nil {
		return append(slices.Clone(b.releases), out.release)
	}
	return b.releases
}

// renders reports whether Helm is to render a release.
func (r *reader) renders(rel release, ofCilium bool) bool {
	skipped := ofCilium && r.SkipCilium
	return r.Helm != nil && r.outputOfChart(rel) == "" && !skipped
}

// lacksVariables is the error for a release that depends on variables without a value.
type lacksVariables []string

func (names lacksVariables) Error() string {
	problem, _ := Lacking(names)
	return problem
}

// needValues fails a job if a text has variables without a value. A template may do anything with a value.
func (j *job) needValues(text string, unknown Unknown) {
	var names lacksVariables
	for _, match := range Reference.FindAllStringSubmatch(text, -1) {
		if unknown.Has(match[1]) && !slices.Contains(names, match[1]) {
			names = append(names, match[1])
		}
	}
	if names != nil {
		j.fail(names)
	}
}

// failed returns the gap for a release that Helm has not rendered.
func (r *reader) failed(gap Part, rel release, j *job, err error) Part {
	problem := *gap.Err
	problem.Problem += ": " + err.Error()
	problem.Remedy = "correct that, or " + r.outputRemedy(rel)
	if names, ok := errors.AsType[lacksVariables](err); ok {
		_, problem.Remedy = Lacking(names)
	}
	gap.Err = &problem
	gap.Unrendered = j.key()
	for _, path := range j.paths() {
		gap.Digest = digest(gap.Digest, r.content(path))
	}
	gap.Target.Namespace, gap.Target.Release = j.Namespace, rel.name
	return gap
}

// helmBuild starts a job. The build has its objects, or the gap, after [build.wait].
func (r *reader) helmBuild(j *job, owner string, rel release, gap Part) *build {
	b := &build{namespace: rel.namespace}
	wait := r.start(j, owner)
	b.pending = func() {
		path, err := wait()
		if err != nil {
			b.gaps = append(b.gaps, r.failed(gap, rel, j, err))
			return
		}
		b.items, _ = r.items(path) // a rendering has no gaps
	}
	return b
}
