package gitops

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// parts returns what all roots deploy. Helm renders their releases side by side.
func (f *finder) parts() (all []Part) {
	byRoot := make([][]Part, len(f.roots))
	for i, r := range f.roots {
		byRoot[i] = r.parts()
	}
	for i := range byRoot {
		byRoot[i] = withRendered(byRoot[i])
	}
	for i, r := range f.roots {
		if r.kind != chartFolder || !f.namedCharts[r.dir] {
			all = append(all, byRoot[i]...)
		}
	}
	return all
}

// withRendered replaces each gap that waits for Helm.
func withRendered(parts []Part) (all []Part) {
	for _, gap := range parts {
		if gap.rendered == nil {
			all = append(all, gap)
			continue
		}
		for _, p := range withRendered(gap.rendered()) {
			p.Root, p.Named = gap.Root, gap.Named
			p.Stray, p.Kept = gap.Stray, gap.Kept
			p.holds = slices.Concat(p.holds, gap.holds)
			p.Target.Deployed, p.Target.Cluster = gap.Target.Deployed, gap.Target.Cluster
			all = append(all, p)
		}
	}
	return all
}

// parts returns what a root deploys.
func (r *root) parts() (all []Part) {
	seen := map[[4]string]bool{}
	for _, b := range r.builds {
		v := r.variablesOf(b)
		parts := r.finish(b, b.items, v)
		for _, gap := range b.gaps {
			if gap.Gap < Aside { // its objects may have any of the variables
				gap.Digest = digest(gap.Digest, b.namespace, v.digest())
			}
			parts = append(parts, gap)
		}
		for _, path := range b.plain {
			parts = append(parts, r.plainParts(b, path, v)...)
		}
		for _, p := range append(parts, v.overridden...) {
			p.Root, p.Named = r.relative(r.dir), r.kind == namedFile && (b.by == nil || r.Checkout == nil)
			p.Target = b.targetOf(p)
			if len(r.builds) == 1 && r.kind == plainFiles {
				p.Stray = p.Paths[0]
			} else if len(r.builds) == 1 && r.kind != namedFile {
				p.Stray = p.Root
			}
			p.Kept = b.keepsRemoved()
			p.holds = slices.Concat(p.holds, b.holds)
			if b.cluster != "" {
				p.Root += " (" + b.cluster + ")"
			}
			if key := [4]string{p.Root, p.Name, p.Subject + p.Digest, string(p.Text)}; !seen[key] { // two objects may deploy one folder
				all, seen[key] = append(all, p), true
			}
		}
		r.notePatches(r.dir, b.plain)
	}
	return all
}

// keepsRemoved reports whether the tool leaves an object in the cluster when the repository drops it.
func (b *build) keepsRemoved() bool {
	if b.by == nil {
		return false
	}
	automated := At(b.by.Node, "spec", "syncPolicy", "automated") // whoever syncs by hand chooses each time
	isAutomated := automated != nil && automated.Kind == yaml.MappingNode && Text(automated, "enabled") != "false"
	return Text(b.by.Node, "spec", "prune") == "false" || (isAutomated && Text(automated, "prune") != "true")
}

// plainParts returns a file that no tool changes. It keeps its text if it can.
func (r *root) plainParts(b *build, path string, v *variables) []Part {
	f := r.read(path)
	if f.problem != nil {
		return []Part{r.broken(path, f.problem, string(f.text))}
	}
	// A repository has the settings of many tools. A folder of manifests has none, so there they are mistakes.
	unmarked := r.kind != namedFile && !f.mentions("apiVersion", "ENC[")
	mayBeSettings := unmarked && (r.Aside || r.isRepository())
	if mayBeSettings && isSettings(f, path) {
		if mentionsPolicy.Match(f.text) {
			return []Part{r.gap(Aside, path, 0, "has no object, but may be the values of a chart with policies", "", string(f.text))}
		}
		return nil
	}
	whole := Part{File: input.File{Name: r.shown(path), Text: f.text}, Paths: []string{r.relative(path)}}
	if !f.needsReading() {
		return []Part{whole}
	}
	items, gaps := r.items(path)
	parts := r.finish(b, items, v)
	complete := len(gaps) == 0 && len(parts) > 0
	if complete && !f.mentions("ENC[") && slices.Equal(nodesOf(items), nodesOf(v.inItems(items))) {
		parts[0].Text = f.text
	} else if len(gaps)+len(parts) == 0 {
		parts = []Part{whole}
	}
	return append(parts, gaps...)
}

// isRepository reports whether a tool deploys a part of what was read.
func (f *finder) isRepository() bool {
	return slices.ContainsFunc(f.roots, func(r *root) bool { return r.kind == kustomization || (r.kind != namedFile && len(r.builds) > 1) })
}

// finish does to objects what their tool does after it has rendered them, and returns one part for each file. Those
// for charts follow.
func (r *root) finish(b *build, items []item, v *variables) (parts []Part) {
	var paths []string
	byPath := map[string][]item{}
	for _, it := range items {
		if byPath[it.path] == nil {
			paths = append(paths, it.path)
		}
		byPath[it.path] = append(byPath[it.path], it)
	}
	var charts []Part
	for _, path := range paths {
		v.unknown = Unknown{}
		own := v.inItems(byPath[path])
		for _, it := range own {
			matters := input.IsApplied(it.Object) || IsDeployer(it.Object) || isRelease(it.Object)
			if matters && b.skips(it) {
				charts = append(charts, r.pause(it))
			}
		}
		own = slices.DeleteFunc(own, b.skips)
		slices.SortStableFunc(own, func(x, y item) int { return cmp.Compare(x.Line, y.Line) })
		for i, it := range own {
			own[i] = b.deployed(it)
			if it.Kind == "CustomResourceDefinition" { // no command reads its schema, which is large
				own[i].Node = With(it.Node, nil, "spec", "versions")
			}
			if out := r.renderings[path]; out != nil {
				own[i] = (&build{namespace: out.namespace}).deployed(own[i])
			}
			charts = append(charts, r.chartOf(own[i], b, v.unknown)...)
		}
		parts = append(parts, Part{
			File:      input.File{Name: r.shown(path), Text: input.Write(nodesOf(own))},
			Variables: v.unknown,
			Paths:     []string{r.relative(r.ownerOf(path))},
			Releases:  r.releasesOf(b, path),
			rendering: r.renderings[path],
		})
		if r.renderings[path] != nil {
			charts = append(charts, r.hookSetting(path))
		}
		if f := r.files[path]; f != nil && !slices.Contains(b.plain, path) {
			for _, w := range f.warnings {
				r.notef("%s", w.In(r.shown(path)))
			}
		}
	}
	return append(parts, charts...)
}

// skips reports whether an object tells its tool not to apply it.
func (b *build) skips(it item) bool {
	says := func(key, value string) bool {
		return strings.EqualFold(cmp.Or(Text(it.Node, "metadata", "annotations", key), Text(it.Node, "metadata", "labels", key)), value)
	}
	switch {
	case b.by == nil:
		return false
	case b.by.Kind == fluxKind:
		return says(fluxGroup+"/ssa", "Ignore") || says(fluxGroup+"/reconcile", "disabled")
	}
	return says("argocd.argoproj.io/hook", "Skip")
}

// pause returns the gap for an object that its tool skips. The cluster keeps what it has of it.
func (r *root) pause(it item) Part {
	p := r.gap(Paused, it.path, it.Line, NameOf(it.Object)+" is skipped, as its annotation asks, so a cluster keeps what it has of it",
		"", NameOf(it.Object))
	p.Subject = NameOf(it.Object)
	return p
}

// deployed returns an object with the namespace and the labels that its tool gives it.
func (b *build) deployed(it item) item {
	if it.Kind == "" || At(it.Node, "metadata") == nil {
		return it
	}
	switch namespace := At(it.Node, "metadata", "namespace"); {
	case it.IsClusterWidePolicy():
		if namespace != nil && namespace.Line == 0 { // kustomize has added it, and the API server ignores it
			it.Namespace, it.Node = "", With(it.Node, nil, "metadata", "namespace")
		}
	case it.Namespace == "" && b.namespace != "" && it.Kind != "Namespace":
		it.Namespace, it.Node = b.namespace, With(it.Node, scalar(b.namespace), "metadata", "namespace")
	}
	if b.by == nil || b.by.Kind != fluxKind {
		return it
	}
	for _, field := range []string{"labels", "annotations"} {
		for key, value := range input.Fields(At(b.by.Node, "spec", "commonMetadata", field)) {
			it.Node = With(it.Node, scalar(value.Value), "metadata", field, key.Value)
		}
	}
	if it.Kind == "Namespace" { // a policy may select namespaces by these
		it.Node = With(it.Node, scalar(b.by.Name), "metadata", "labels", fluxGroup+"/name")
		it.Node = With(it.Node, scalar(b.by.Namespace), "metadata", "labels", fluxGroup+"/namespace")
	}
	return it
}
