package gitops

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// release is a chart with its values. Only Helm can say which objects it has.
type release struct{ namespace, name string }

func (rel release) file() string { return filepath.Join(rel.namespace, rel.name+".yaml") }

// outputOfChart returns the real path of the file with a release's rendered output, or "".
func (r *reader) outputOfChart(rel release) string {
	for _, name := range []string{rel.file(), rel.name + ".yaml"} {
		if path := filepath.Join(r.charts, name); r.charts != "" && filepath.IsLocal(name) && isFile(path) {
			r.names[realPath(path)] = filepath.Join(r.Charts, name)
			return realPath(path)
		}
	}
	return ""
}

func (r *reader) chartRemedy(rel release) string {
	if r.Helm == nil && r.outputOfChart(rel) == "" {
		return "give --helm, or " + r.outputRemedy(rel)
	}
	return r.outputRemedy(rel)
}

func (r *reader) outputRemedy(rel release) string {
	return fmt.Sprintf("write its rendered output to DIR/%s, and give %s", rel.file(), cmp.Or(r.ChartsFlags, "--charts DIR"))
}

// chart returns the objects of a release if the user has given them, and else the gap.
func (r *reader) chart(rel release, gap Part) *build {
	path := r.outputOfChart(rel)
	b := &build{namespace: rel.namespace}
	if path != "" {
		b.items, b.gaps = r.items(path)
	}
	if path == "" || r.ChartsShared {
		gap.Err.Remedy = cmp.Or(gap.Err.Remedy, r.chartRemedy(rel))
		gap.Target = Target{Namespace: rel.namespace, Release: rel.name, Rendered: path != ""}
		b.gaps = append(b.gaps, gap)
	}
	return b
}

func isCilium(chart string) bool {
	return strings.TrimPrefix(filepath.Base(chart), "rke2-") == "cilium"
}

const notRendered = "its chart is not rendered"

// localChart is for a chart that no object names.
func (r *reader) localChart(dir string) *build {
	gap := r.gap(Chart, filepath.Join(dir, chartFile), 0, "the folder is a Helm chart", "", r.content(dir))
	if dir == r.dir && r.Checkout == nil {
		gap.Err.Remedy = fmt.Sprintf("give --helm, or the output of `helm template %q`", r.given)
	}
	rel := release{name: filepath.Base(dir)}
	b := &build{}
	if !r.renders(rel, false) {
		b = r.chart(rel, gap)
	} else if j := r.folderJob(dir); j != nil {
		gap.Err.Problem = "the chart is not rendered"
		b = r.helmBuild(j, filepath.Join(dir, chartFile), rel, gap)
	}
	b.used = []string{dir}
	return b
}

// chartOf returns the parts for a HelmRelease of Flux or a HelmChart of k3s, and nothing for other objects.
func (r *root) chartOf(it item, parent *build, unknown Unknown) []Part {
	if !isRelease(it.Object) {
		return nil
	}
	sources := r.sourceOf(it, cmp.Or(At(it.Node, "spec", "chartRef"), At(it.Node, "spec", "chart", "spec", "sourceRef")))
	for _, chart := range sources { // a HelmChart has a source of its own
		sources = append(sources, r.sourceOf(chart, At(chart.Node, "spec", "sourceRef"))...)
	}
	h := r.newHold(it, sources)
	parts := r.releaseParts(it, parent, unknown, h)
	for i := range parts {
		parts[i].holds = []*hold{h}
	}
	return append(parts, h.carrier())
}

func (r *root) releaseParts(it item, parent *build, unknown Unknown, h *hold) []Part {
	spec := At(it.Node, "spec")
	target := Text(spec, "targetNamespace")
	rel := release{cmp.Or(target, it.Namespace), it.Name}
	if it.Kind == "HelmRelease" {
		rel.name = cmp.Or(Text(spec, "releaseName"), strings.TrimPrefix(target+"-"+it.Name, "-"))
	}
	names, _ := unknown.In(spec)
	content := []string{
		rel.file(), unknown.Versions(names), without(spec, append([]string{"chart"}, fluxTuning...)...),
		Text(spec, "chart"), without(At(spec, "chart", "spec"), "interval"),
	}
	ref := At(spec, "chart", "spec", "sourceRef")
	refs := slices.Concat([]*yaml.Node{ref, At(spec, "chartRef")}, Items(spec, "valuesFrom"))
	for _, ref := range refs {
		found := r.sourceOf(it, ref)
		if Text(ref, "kind") == "ConfigMap" && len(found) > 0 {
			r.valueHolders[NameOf(input.Object{Kind: "ConfigMap", Namespace: it.Namespace, Name: Text(ref, "name")})] = true
		}
		content = slices.Concat(content, specsOf(r.variablesOf(parent).inItems(found)), r.makersOf(it, ref))
	}
	path := Text(spec, "chart", "spec", "chart")
	if Text(ref, "kind") != "HelmRepository" && path != "" && !r.isForeign(it, parent, ref, path) {
		if dir := r.folderOf(it, parent, path); dir != "" {
			content = append(content, r.content(dir))
			r.namedCharts[dir] = r.Helm != nil
			for _, name := range Items(spec, "chart", "spec", "valuesFiles") {
				content = append(content, r.content(filepath.Join(cmp.Or(r.top, r.reader.dir), name.Value)))
			}
		}
	}
	gap := r.about(it, Chart, notRendered, "", content...)
	gap.OfCilium = isCilium(it.Name) || isCilium(Text(spec, "chart")) || isCilium(Text(spec, "chart", "spec", "chart"))
	switch {
	case !r.renders(rel, gap.OfCilium):
	case it.Kind != "HelmChartConfig":
		return r.startRelease(it, parent, rel, unknown, gap, h)
	case len(r.k3sObjects(it, "HelmChart")) > 0: // that one has its values
		return nil
	}
	b := r.chart(rel, gap)
	return append(r.finishChart(b), b.gaps...)
}

// startRelease starts Helm for a HelmRelease or a HelmChart. The gap stands for its output until that is needed.
func (r *root) startRelease(it item, parent *build, rel release, unknown Unknown, gap Part, h *hold) (parts []Part) {
	var j *job
	if it.Kind == "HelmRelease" {
		j, parts = r.fluxJob(it, parent, rel)
		h.pinned = j.pinned
	} else {
		j = r.k3sJob(it, parent, rel)
	}
	j.needValues(Canonical(At(it.Node, "spec"), false), unknown)
	r.finder.builds++
	if r.finder.builds > maxBuilds || parent.depth >= maxNesting {
		j.failf("releases lead to over the limit of %d others, or of %d levels", maxBuilds, maxNesting)
	}
	wait := r.start(j, it.path)
	waiting := gap
	waiting.rendered = func() []Part {
		b := &build{namespace: rel.namespace, releases: r.releasesOf(parent, it.path), sources: parent.sources, depth: parent.depth + 1}
		path, err := wait()
		switch {
		case err != nil:
		case it.Kind == "HelmRelease":
			b.items, err = r.postRender(it, path)
		default:
			b.items, _ = r.items(path) // a rendering has no gaps
		}
		if err != nil {
			return []Part{r.failed(gap, rel, j, err)}
		}
		r.register(b.items)
		made := r.finish(b, b.items, r.variablesOf(b))
		for _, o := range b.items {
			if IsDeployer(o.Object) {
				made = append(made, r.about(o, Remote, "a release makes it, so it is not followed",
					"read what it deploys by itself", Canonical(At(o.Node, "spec"), false)))
			}
		}
		return made
	}
	return append(parts, waiting)
}

// finishChart returns the part with a chart's rendered output, if there is one.
func (r *root) finishChart(b *build) []Part {
	if len(b.items) == 0 {
		return nil
	}
	for i, it := range b.items {
		b.items[i] = b.deployed(it)
	}
	return []Part{
		{File: input.File{Name: r.shown(b.items[0].path), Text: input.Write(nodesOf(b.items))}, Paths: []string{r.relative(b.items[0].path)}},
	}
}

// argoChart is for a source that is a chart. dir is its folder, if the repository has it.
func (r *root) argoChart(it item, parent *build, source *yaml.Node, dir string, content []string) *build {
	var used []string
	if dir != "" {
		content, used = append(content, r.content(dir)), []string{dir}
	}
	for _, file := range Items(source, "helm", "valueFiles") {
		base, name := dir, file.Value
		if strings.HasPrefix(name, "$") || strings.HasPrefix(name, "/") { // in the top folder of a source
			_, name, _ = strings.Cut(name, "/")
			base, name = r.folderOf(it, parent, filepath.Dir(name)), filepath.Base(name)
		}
		if base != "" {
			content, used = append(content, r.content(filepath.Join(base, name))), append(used, realPath(filepath.Join(base, name)))
		}
	}
	rel := release{Text(it.Node, "spec", "destination", "namespace"), cmp.Or(Text(source, "helm", "releaseName"), it.Name)}
	gap := r.about(it, Chart, notRendered, "", append(content, rel.name)...)
	gap.OfCilium = isCilium(Text(source, "chart"))
	var b *build
	if r.renders(rel, gap.OfCilium) {
		j, settings := r.argoJob(it, parent, source, dir, rel)
		b = r.helmBuild(j, it.path, rel, gap)
		b.gaps = settings
	} else {
		b = r.chart(rel, gap)
	}
	b.used = used
	return b
}

// helmCharts takes the charts out of a kustomization. It returns the resources that stand for them.
func (s *stager) helmCharts() (resources []string) {
	home := "charts"
	if s.k.HelmGlobals != nil {
		home = cmp.Or(s.k.HelmGlobals.ChartHome, home)
	}
	var started []func()
	for _, c := range s.k.HelmCharts {
		content := []string{string(marshal(c))}
		names := append([]string{c.ValuesFile}, c.AdditionalValuesFiles...)
		if c.Repo == "" {
			names = append(names, filepath.Join(home, c.Name))
		}
		for _, name := range slices.DeleteFunc(names, func(name string) bool { return name == "" }) {
			path := realPath(filepath.Join(s.home, name))
			content, s.used = append(content, s.content(path)), append(s.used, path)
		}
		rel := release{cmp.Or(c.Namespace, s.k.Namespace), cmp.Or(c.ReleaseName, c.Name)}
		gap := s.gapFor(Chart, c.Name, "is a chart that is not rendered", s.chartRemedy(rel), content...)
		if s.renders(rel, false) {
			j := s.kustomizeJob(c, home)
			wait := s.start(j, s.path)
			started = append(started, func() {
				if path, err := wait(); err != nil {
					s.gaps = append(s.gaps, s.failed(gap, rel, j, err))
				} else {
					resources = append(resources, s.addRendering(path))
				}
			})
			continue
		}
		path := s.outputOfChart(rel)
		if path != "" {
			s.addResource(path)
			resources = append(resources, s.ref(path))
		}
		if path == "" || s.ChartsShared {
			gap.Target = Target{Entry: c.Name, Namespace: rel.namespace, Release: rel.name, Rendered: path != ""}
			s.gaps = append(s.gaps, gap)
		}
	}
	for _, finish := range started {
		finish()
	}
	s.k.HelmCharts, s.k.HelmGlobals = nil, nil
	return resources
}
