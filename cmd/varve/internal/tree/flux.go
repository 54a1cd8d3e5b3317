package tree

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing/format/gitignore"
	"go.yaml.in/yaml/v3"
	"sigs.k8s.io/kustomize/api/types"

	"github.com/varve-net/varve/internal/input"
)

const (
	fluxGroup    = "kustomize.toolkit.fluxcd.io"
	fluxKind     = "Kustomization"
	fluxSystem   = "flux-system" // the source that Flux's bootstrap makes of the repository
	sourceIgnore = ".sourceignore"
)

// fluxSpec has the fields of a Kustomization that Flux writes into the folder's kustomization.
type fluxSpec struct {
	Path                    string        `json:"path"`
	TargetNamespace         string        `json:"targetNamespace"`
	NamePrefix              string        `json:"namePrefix"`
	NameSuffix              string        `json:"nameSuffix"`
	Components              []string      `json:"components"`
	IgnoreMissingComponents bool          `json:"ignoreMissingComponents"`
	Patches                 []types.Patch `json:"patches"`
	Images                  []types.Image `json:"images"`
}

// fluxTuning are the fields of a Kustomization or HelmRelease that change no object.
var fluxTuning = []string{
	"interval", "retryInterval", "timeout", "dependsOn", "wait", "healthChecks",
	"healthCheckExprs", "force", "prune", "suspend", "deletionPolicy", "decryption",
	"install", "upgrade", "rollback", "uninstall", "test", "maxHistory", "driftDetection",
}

// flux renders what a Kustomization of Flux deploys.
func (r *root) flux(it item, parent *build) *build {
	var spec fluxSpec
	node, ref := At(it.Node, "spec"), At(it.Node, "spec", "sourceRef")
	source := r.sourceOf(it, ref)
	content := append(specsOf(source), without(node, fluxTuning...))
	if err := decode(node, &spec); err != nil {
		return &build{gaps: []Part{r.about(it, Broken, err.Error(), "", content...)}}
	}
	dir := r.folderOf(it, parent, spec.Path)
	if dir == "" {
		gap := r.notAtHand(it, spec.Path, r.isForeign(it, parent, ref, spec.Path), content)
		return &build{gaps: []Part{gap}, namespace: spec.TargetNamespace, cluster: fluxCluster(it)}
	}
	edit := func(k *types.Kustomization) {
		k.Namespace = cmp.Or(spec.TargetNamespace, k.Namespace)
		k.NamePrefix = cmp.Or(spec.NamePrefix, k.NamePrefix)
		k.NameSuffix = cmp.Or(spec.NameSuffix, k.NameSuffix)
		k.Patches, k.Images = append(k.Patches, spec.Patches...), append(k.Images, spec.Images...)
		for _, patch := range Items(node, "patchesStrategicMerge") { // before v1
			k.PatchesStrategicMerge = append(k.PatchesStrategicMerge, types.PatchStrategicMerge(input.OneLine(patch)))
		}
		for _, patch := range Items(node, "patchesJson6902") {
			p := (types.Patch{})
			if At(patch, "patch") != nil && decode(With(patch, scalar(string(input.OneLine(At(patch, "patch")))), "patch"), &p) == nil {
				k.PatchesJson6902 = append(k.PatchesJson6902, p)
			}
		}
		for _, name := range spec.Components {
			if !spec.IgnoreMissingComponents || isDir(filepath.Join(dir, name)) {
				k.Components = append(k.Components, name)
			}
		}
	}
	var b *build
	if kustomizationIn(dir) != "" {
		b = r.render(r.stageFolder(dir, nesting{}, edit))
	} else {
		var excluded []string
		ignored := r.ignoredBy(dir, source)
		k := &types.Kustomization{Resources: r.scan(dir, dir, func(path string, isDir bool) bool {
			if !ignored(path, isDir) {
				return false
			}
			excluded = append(excluded, path)
			return true
		})}
		edit(k)
		b = r.render(r.newStage(dir, it.path, k, nesting{}))
		b.excluded = excluded
	}
	b.cluster = fluxCluster(it)
	var versions []string
	for _, s := range source {
		b.sources, versions = append(b.sources, Text(s.Node, "spec", "url")), append(versions, Canonical(At(s.Node, "spec", "ref"), false))
	}
	b.gaps = append(b.gaps, r.setting(it, versionChange, versionRemedy, versions...),
		r.setting(it, clusterChange, "", Canonical(At(node, "kubeConfig"), false)),
		r.setting(it, "suspend, so earlier changes may come into force", "", fmt.Sprint(Text(node, "suspend") == "true")))
	return b
}

// notAtHand returns the gap for an object whose folder is not read.
func (r *root) notAtHand(it item, path string, foreign bool, content []string) Part {
	switch {
	case foreign:
		return r.about(it, Remote, fmt.Sprintf("%.200q is in another repository", path), "read that repository by itself", content...)
	case r.top != "" && !r.alone():
		return r.about(it, Remote, fmt.Sprintf("the repository has no folder %.200q", path),
			"correct the path, or read its repository by itself", content...)
	}
	return r.about(it, Missing, fmt.Sprintf("the folder %.200q is not at hand", path),
		"name the top folder of its repository, or a git revision", content...)
}

func (r *root) sourceOf(it item, ref *yaml.Node) []item {
	if ref == nil {
		return nil
	}
	return r.lookup(it, Text(ref, "kind"), cmp.Or(Text(ref, "namespace"), it.Namespace), Text(ref, "name"))
}

// isForeign reports whether the source of a Kustomization or of a chart is another repository.
func (r *root) isForeign(it item, parent *build, ref *yaml.Node, path string) bool {
	if name := Text(ref, "name"); name == fluxSystem || name == "" {
		return false
	}
	known := slices.Clone(parent.sources)
	for _, own := range r.lookup(it, "GitRepository", "", fluxSystem) {
		known = append(known, Text(own.Node, "spec", "url"))
	}
	source := r.sourceOf(it, ref)
	if len(source) > 0 && source[0].Kind == "GitRepository" && r.isOther(Text(source[0].Node, "spec", "url"), known) {
		return true
	}
	// Each repository has a top folder, so that one is no sign of this repository.
	if strings.Trim(path, "./") != "" || r.alone() || len(source) == 0 {
		return false
	}
	return source[0].Kind != "GitRepository" || len(r.ownURLs(known)) == 0
}

// scan lists a folder without a kustomization as Flux does: each file of YAML, and each subfolder with a kustomization.
func (r *reader) scan(base, dir string, ignored func(path string, isDir bool) bool) (names []string) {
	files, folders, _ := listAll(dir) // folderOf has found it
	for _, path := range slices.Sorted(slices.Values(slices.Concat(files, folders))) {
		folder, ext := isDir(path), filepath.Ext(path)
		switch {
		case ignored(path, folder), folder && realPath(path) != path:
		case folder && isChart(path) && kustomizationIn(path) == "": // Flux needs it ignored
		case folder && kustomizationIn(path) == "":
			names = append(names, r.scan(base, path, ignored)...)
		case folder, ext == ".yaml", ext == ".yml":
			names = append(names, "./"+relative(base, path))
		}
	}
	return names
}

// ignoredByDefault has the files of YAML that Flux leaves out of each source.
var ignoredByDefault = []string{
	".sops.yaml", ".flux.yaml", ".gitlab-ci.yml", ".travis.yml", ".drone.yml", ".goreleaser.yml",
	"appveyor.yml", "cloudbuild.yaml", "codeship-services.yml", "codeship-steps.yml",
}

// ignoredBy returns whether Flux leaves a path out of its source, by .sourceignore and by the source's field ignore. As in
// Flux, the last pattern that matches decides: deeper files come later, and the field comes last.
func (r *reader) ignoredBy(dir string, source []item) func(path string, isDir bool) bool {
	top := cmp.Or(r.top, r.dir)
	var ofSource []gitignore.Pattern
	if within(top, dir) {
		for _, s := range source {
			ofSource = append(ofSource, ignorePatterns(top, Text(s.Node, "spec", "ignore"))...)
		}
	}
	ofFolder := map[string][]gitignore.Pattern{}
	return func(path string, isDir bool) bool {
		if slices.Contains(ignoredByDefault, filepath.Base(path)) {
			return true
		}
		patterns := ofSource
		for _, above := range upwards(filepath.Dir(path)) {
			if _, known := ofFolder[above]; !known {
				ofFolder[above] = r.readSourceIgnore(above)
			}
			patterns = slices.Concat(ofFolder[above], patterns)
		}
		return gitignore.NewMatcher(patterns).Match(splitPath(path), isDir)
	}
}

func (r *reader) readSourceIgnore(dir string) []gitignore.Pattern {
	file := filepath.Join(dir, sourceIgnore)
	if !r.mayRead(dir) || !isFile(file) {
		return nil
	}
	return ignorePatterns(dir, string(r.read(file).text))
}

// ignorePatterns parses the text of a .sourceignore in dir.
func ignorePatterns(dir, text string) (patterns []gitignore.Pattern) {
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\r\n")
		if strings.TrimSpace(line) != "" && !strings.HasPrefix(line, "#") {
			patterns = append(patterns, gitignore.ParsePattern(line, splitPath(dir)))
		}
	}
	return patterns
}

func splitPath(path string) []string {
	return strings.FieldsFunc(path, func(r rune) bool { return r == filepath.Separator })
}
