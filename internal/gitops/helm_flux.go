package gitops

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"sigs.k8s.io/kustomize/api/types"

	"github.com/varve-net/varve/internal/gitops/charts"
	"github.com/varve-net/varve/internal/x/input"
)

const fluxHelmGroup = "helm.toolkit.fluxcd.io/"

var errNotAtHand = errors.New("its folder is not at hand")

// fluxJob is for a HelmRelease. settings has the version of the repository from which Flux reads the chart.
func (r *root) fluxJob(it item, parent *build, rel release) (j *job, settings []Part) {
	spec := At(it.Node, "spec")
	j = &job{Release: charts.Release{Name: shortened(rel.name), Namespace: rel.namespace}}
	for _, action := range deployHooks {
		if Text(spec, action, "disableHooks") != "true" {
			j.hooks = append(j.hooks, action)
		}
	}
	if Text(spec, "test", "enable") == "true" {
		j.hooks = append(j.hooks, "test")
	}
	if At(spec, "kubeConfig") != nil || Text(spec, "upgrade", "preserveValues") == "true" {
		j.failf("with kubeConfig or preserveValues, the repository does not say what the cluster gets")
	}
	switch ref := At(spec, "chartRef"); Text(ref, "kind") {
	case "":
		settings = r.fluxChart(j, it, parent, At(spec, "chart", "spec"))
	case "OCIRepository":
		j.HasSuffix = true // the digest
		j.useArtifact(At(r.fluxSource(j, it, parent, ref).Node, "spec"))
	case "HelmChart":
		chart := r.fluxSource(j, it, parent, ref)
		chart.Namespace = cmp.Or(chart.Namespace, Text(ref, "namespace"), it.Namespace)
		settings = r.fluxChart(j, chart, parent, At(chart.Node, "spec"))
	default:
		j.failf("chartRef: the kind %.200q is not read", Text(ref, "kind"))
	}
	// Flux adds the release's own values before each targetPath, and at the end. The layers share their maps as Flux's do.
	own := fieldLayer(spec, "values")
	ownText, _ := own.read(nil) // a field is at hand
	own.parsed = charts.Values{}
	if err := own.parsed.Merge(ownText); err != nil {
		j.failf("its values: %w", err)
	}
	inputs := []string{without(spec, append([]string{"chart"}, fluxTuning...)...)}
	for _, ref := range Items(spec, "valuesFrom") {
		key := cmp.Or(Text(ref, "valuesKey"), "values.yaml")
		text, ok := r.referredValue(j, it, parent, Text(ref, "kind"), Text(ref, "name"), key, Text(ref, "optional") == "true")
		inputs = append(inputs, text)
		switch {
		case !ok:
		case Text(ref, "targetPath") == "":
			j.values = append(j.values, textLayer(Text(ref, "name"), []byte(text)))
		default:
			j.values = append(j.values, own, parameterLayer(fluxParameter(ref, text)))
		}
	}
	j.values = append(j.values, own)
	if j.pinned != nil {
		j.pinned.values = digest(inputs...)
	}
	return j, settings
}

// shortened returns the name that Flux gives a release. Helm allows 53 characters.
func shortened(name string) string {
	if len(name) <= 53 {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s-%x", name[:40], sum[:6])
}

func fluxParameter(ref *yaml.Node, text string) charts.Parameter {
	p := charts.Parameter{Path: Text(ref, "targetPath"), Value: text, IsLiteral: Text(ref, "literal") == "true"}
	for _, quote := range []string{`"`, "'"} {
		if !p.IsLiteral && strings.HasPrefix(text, quote) && strings.HasSuffix(text, quote) {
			p.Value, p.IsString = strings.Trim(text, `"'`), true
		}
	}
	return p
}

// fluxChart gives a job the chart that the spec of a HelmChart names. it is the object that has the spec.
func (r *root) fluxChart(j *job, it item, parent *build, spec *yaml.Node) (settings []Part) {
	ref, name := At(spec, "sourceRef"), Text(spec, "chart")
	optional := Text(spec, "ignoreMissingValuesFiles") == "true"
	var valuesFiles []string
	for _, n := range append([]*yaml.Node{At(spec, "valuesFile")}, Items(spec, "valuesFiles")...) {
		if Text(n) != "" {
			valuesFiles = append(valuesFiles, n.Value)
		}
	}
	j.HasSuffix = valuesFiles != nil // the generation of the HelmChart
	switch Text(ref, "kind") {
	case "HelmRepository":
		repository := At(r.fluxSource(j, it, parent, ref).Node, "spec")
		j.chart.Source = charts.Source{
			URL:       Text(repository, "url"),
			Name:      name,
			Version:   Text(spec, "version"),
			PlainHTTP: Text(repository, "insecure") == "true",
		}
		for _, file := range valuesFiles {
			j.defaults = append(j.defaults, chartLayer(file, optional))
		}
	case "GitRepository":
		dir := r.folderOf(it, parent, name)
		if dir == "" || !isChart(dir) || r.isForeign(it, parent, ref, name) {
			j.failf("%.200q is no folder with a chart in this repository", name)
			return nil
		}
		r.namedCharts[dir] = true
		source := r.artifactOf(dir, r.sourceOf(it, ref))
		r.useFolder(j, dir, source)
		for _, file := range valuesFiles {
			switch l := r.repositoryLayer(it, parent, file, file, optional); {
			case l.path == "" || !source.lacks(l.path):
				j.defaults = append(j.defaults, l)
			case optional:
				j.defaults = append(j.defaults, textLayer(file, nil))
			default:
				j.failf("valuesFiles: %.200q %s", file, isIgnored)
			}
		}
		for _, gap := range source.gaps {
			j.fail(gap.Err)
		}
		switch {
		case Text(spec, "reconcileStrategy") == "Revision":
			j.HasSuffix = true // the commit
		case j.HasSuffix: // each change of the spec makes a new version
			j.pinned = r.pin(j, dir, Canonical(spec, false))
		default:
			j.pinned = r.pin(j, dir, "")
		}
		for _, source := range r.sourceOf(it, ref) {
			settings = append(settings, r.setting(it, versionChange, versionRemedy, Canonical(At(source.Node, "spec", "ref"), false)))
		}
	default:
		j.failf("sourceRef: the kind %.200q is not read", Text(ref, "kind"))
	}
	return settings
}

// useArtifact gives a job the chart of an OCIRepository.
func (j *job) useArtifact(spec *yaml.Node) {
	ref := At(spec, "ref")
	tag := strings.ReplaceAll(Text(ref, "tag"), "_", "+") // a tag cannot have the + of a version
	version := cmp.Or(Text(ref, "digest"), Text(ref, "semver"), tag)
	if version == "" || (version == Text(ref, "semver") && Text(ref, "semverFilter") != "") {
		j.failf("its OCIRepository has no ref, or a semverFilter")
	}
	j.chart.Source = charts.Source{URL: Text(spec, "url"), Version: version, PlainHTTP: Text(spec, "insecure") == "true"}
}

// fluxSource returns the source that a reference names. If it is not known, the job fails.
func (r *root) fluxSource(j *job, from item, parent *build, ref *yaml.Node) item {
	found := slices.DeleteFunc(r.sourceOf(from, ref), func(it item) bool { return strings.HasPrefix(it.APIVersion, k3sGroup) })
	source, unknown, ok := r.single(j, parent, found)
	if !ok {
		j.failf("the repository lacks the %s %.200q", Text(ref, "kind"), Text(ref, "name"))
	}
	j.needValues(Canonical(At(source.Node, "spec"), false), unknown)
	return source
}

// single returns the object that all candidates are, with its variables replaced. If they differ, the job fails.
func (r *root) single(j *job, parent *build, candidates []item) (it item, unknown Unknown, ok bool) {
	var contents []string
	for _, candidate := range candidates {
		v := r.variablesOf(r.buildOf(candidate, parent))
		replaced := v.inItems([]item{candidate})
		if len(replaced) != 1 {
			return item{}, nil, false
		}
		it, unknown = replaced[0], v.unknown
		contents = append(contents, digest(specsOf(replaced)...))
	}
	if len(slices.Compact(contents)) > 1 {
		j.failf("the repository has several objects %s that differ", NameOf(it.Object))
	}
	return it, unknown, len(candidates) > 0
}

// buildOf returns the build whose variables apply to an object. It tries likely first.
func (r *root) buildOf(it item, likely *build) *build {
	if !strings.Contains(Canonical(it.Node, false), "${") {
		return &build{}
	}
	for _, b := range append([]*build{likely}, r.builds...) {
		if slices.ContainsFunc(r.itemsOf(b), func(other item) bool { return other.Node == it.Node }) {
			return b
		}
	}
	return &build{}
}

// unknownIn returns the variables without a value in an object of a build.
func (r *root) unknownIn(b *build, it item) Unknown {
	v := r.variablesOf(b)
	v.inItems([]item{it})
	return v.unknown
}

// referredValue returns the text of a key in a ConfigMap or Secret. If that is not known, the job fails. Secrets are
// seldom in a repository, so a missing one is not known even if it is optional.
func (r *root) referredValue(j *job, from item, parent *build, kind, name, key string, optional bool) (text string, ok bool) {
	holder, unknown, found := r.single(j, parent, r.lookup(from, kind, from.Namespace, name))
	value := cmp.Or(At(holder.Node, "stringData", key), At(holder.Node, "data", key))
	mayBeMissing := optional && kind == "ConfigMap" && !r.alone()
	switch {
	case !found && !mayBeMissing:
		j.failf("the repository lacks the %s %.200q with its values", kind, name)
	case value == nil && (!optional || At(holder.Node, "data", unreadKey) != nil):
		j.failf("the %s %.200q lacks the key %.200q", kind, name, key)
	}
	text = Text(value)
	if kind == "Secret" && At(holder.Node, "stringData", key) == nil && !isCiphertext(text) {
		data, err := base64.StdEncoding.DecodeString(text)
		if err != nil {
			j.failf("the key %.200q of the Secret %.200q is not base64", key, name)
		}
		text = string(data)
	}
	j.needValues(text, unknown)
	return text, value != nil
}

// postRender returns the objects of a release after Flux has patched and labelled them.
func (r *root) postRender(it item, path string) ([]item, error) {
	k := &types.Kustomization{Resources: []string{path}}
	for _, renderer := range Items(it.Node, "spec", "postRenderers") {
		var options struct {
			Patches []struct {
				Patch  string          `json:"patch"`
				Target *types.Selector `json:"target"`
			} `json:"patches"`
		}
		kustomize := At(renderer, "kustomize")
		if decode(kustomize, &options) != nil || without(renderer, "kustomize") != "()" || without(kustomize, "patches", "images") != "()" {
			return nil, errors.New("postRenderers has more than the patches and images of kustomize")
		}
		for _, p := range options.Patches {
			k.Patches = append(k.Patches, types.Patch{Patch: p.Patch, Target: p.Target})
		}
	}
	original, _ := r.items(path) // a rendering has no gaps
	items := slices.Clone(original)
	if k.Patches != nil {
		b := r.render(r.newStage(filepath.Dir(it.path), it.path, k, nesting{}))
		b.wait()
		if len(b.gaps) > 0 {
			return nil, fmt.Errorf("postRenderers: %s", b.gaps[0].Err.Problem)
		}
		items = b.items
	}

	// Helm 3 gives no hooks to post-renderers, and Helm 4 does. Flux may have either.
	strategy := Text(it.Node, "spec", "postRenderStrategy")
	if strategy == "" && !slices.Equal(effectsOfHooks(original), effectsOfHooks(items)) {
		return nil, errors.New("postRenderers changes a hook, which only some versions of Flux do, and postRenderStrategy is not set")
	}
	for i := range items {
		set := func(field, key, value string) {
			items[i].Node = With(items[i].Node, scalar(value), "metadata", field, key)
		}
		for _, field := range []string{"labels", "annotations"} {
			for key, value := range input.Fields(At(it.Node, "spec", "commonMetadata", field)) {
				set(field, key.Value, value.Value)
			}
		}
		set("labels", fluxHelmGroup+"name", it.Name)
		set("labels", fluxHelmGroup+"namespace", it.Namespace)
	}
	if strategy == "nohooks" {
		items = slices.Concat(slices.DeleteFunc(items, func(it item) bool { return isHook(it.Object) }),
			slices.DeleteFunc(original, func(it item) bool { return !isHook(it.Object) }))
	}
	return items, nil
}

func effectsOfHooks(items []item) (effects []string) {
	for _, it := range items {
		if effect, ok := charts.EffectOf(it.Object); ok && isHook(it.Object) {
			effects = append(effects, fmt.Sprint(effect))
		}
	}
	slices.Sort(effects)
	return effects
}
