package gitops

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing/format/gitignore"
	"go.yaml.in/yaml/v3"
	"sigs.k8s.io/kustomize/api/types"

	"github.com/varve-net/varve/internal/x/input"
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
	files := r.artifactOf(dir, source)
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
			} else {
				files.gaps = append(files.gaps, r.about(it, Broken, "patchesJson6902 has an invalid patch", "give a target and a patch", content...))
			}
		}
		for _, name := range spec.Components {
			if !spec.IgnoreMissingComponents || isDir(filepath.Join(dir, name)) {
				k.Components = append(k.Components, name)
			}
		}
	}
	var b *build
	if files.hasKustomization(dir) {
		b = r.render(r.stageFolder(dir, nesting{}, edit))
	} else {
		k := &types.Kustomization{Resources: files.scan(dir, dir)}
		edit(k)
		b = r.render(r.newStage(dir, it.path, k, nesting{}))
		b.excluded = files.excluded
	}
	files.check(b.used)
	b.gaps = append(b.gaps, files.gaps...)
	b.cluster = fluxCluster(it)
	var versions []string
	for _, s := range source {
		b.sources, versions = append(b.sources, Text(s.Node, "spec", "url")), append(versions, Canonical(At(s.Node, "spec", "ref"), false))
	}
	b.gaps = append(b.gaps, r.setting(it, versionChange, versionRemedy, versions...),
		r.setting(it, clusterChange, "", Canonical(At(node, "kubeConfig"), false)))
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

// artifact is what a source of Flux takes of the repository. Flux matches each file by itself, so a pattern with "!" takes
// a file back in even below a folder that is ignored.
type artifact struct {
	*reader
	ofSource []gitignore.Pattern
	ofFolder map[string][]gitignore.Pattern
	// excluded has what scan has left out.
	excluded []string
	gaps     []Part
}

// artifactOf returns the artifact from which Flux reads a folder.
func (r *reader) artifactOf(dir string, source []item) *artifact {
	a := &artifact{reader: r, ofFolder: map[string][]gitignore.Pattern{}}
	top := cmp.Or(r.top, r.dir)
	if !within(top, dir) { // the paths in the source begin elsewhere
		return a
	}
	for _, s := range source {
		a.ofSource = append(a.ofSource, ignorePatterns(top, Text(s.Node, "spec", "ignore"))...)
		for _, include := range Items(s.Node, "spec", "include") {
			name := Text(include, "repository", "name")
			if to := filepath.Join(top, cmp.Or(Text(include, "toPath"), name)); within(dir, to) || within(to, dir) {
				a.gaps = append(a.gaps, r.about(s, Remote, fmt.Sprintf("it includes the repository %.200q", name),
					"read that repository by itself", Canonical(include, false)))
			}
		}
	}
	return a
}

// lacks reports whether Flux leaves a file or a link out. It takes no links.
func (a *artifact) lacks(path string) bool {
	return isLink(path) || (!isDir(path) && a.ignores(path, false))
}

func (a *artifact) hasKustomization(dir string) bool {
	return kustomizationIn(dir) != "" && !a.lacks(kustomizationIn(dir))
}

const isIgnored = "is left out of the source, by .sourceignore or by the field ignore"

// check adds a gap for each file that kustomize needs and Flux lacks. Flux then deploys nothing.
func (a *artifact) check(used []string) {
	for _, path := range used {
		// A folder whose kustomization is left out has been scanned.
		isNeeded := isFile(path) && !slices.Contains(a.excluded, path)
		if isNeeded && a.lacks(path) {
			a.gaps = append(a.gaps, a.gap(Remote, path, 0, isIgnored, "take it back in, or do not list it", a.content(path)))
		}
	}
}

// scan lists a folder without a kustomization as Flux does: each file of YAML, and each subfolder with a kustomization.
func (a *artifact) scan(base, dir string) (names []string) {
	files, folders, err := listAll(dir)
	if err != nil {
		a.gaps = append(a.gaps, a.unlistable(dir, err))
	}
	for _, path := range slices.Sorted(slices.Values(slices.Concat(files, folders))) {
		folder, ext := isDir(path), filepath.Ext(path)
		switch {
		case a.lacks(path):
			a.excluded = append(a.excluded, path)
		case folder && !a.hasKustomization(path):
			if kustomizationIn(path) != "" || a.ignores(path, true) {
				a.excluded = append(a.excluded, path)
			}
			if !isChart(path) { // Flux needs a chart ignored
				names = append(names, a.scan(base, path)...)
			}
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

// ignores matches a path with .sourceignore and with the source's field ignore. As in Flux, the last pattern that matches
// decides: deeper files come later, and the field comes last.
func (a *artifact) ignores(path string, isDir bool) bool {
	patterns := a.ofSource
	for _, above := range upwards(filepath.Dir(path)) {
		if _, known := a.ofFolder[above]; !known {
			a.ofFolder[above] = a.readSourceIgnore(above)
		}
		patterns = slices.Concat(a.ofFolder[above], patterns)
	}
	return gitignore.NewMatcher(slices.Concat(defaultPatterns, patterns)).Match(splitPath(path), isDir)
}

var defaultPatterns = ignorePatterns("", strings.Join(ignoredByDefault, "\n"))

func (a *artifact) readSourceIgnore(dir string) []gitignore.Pattern {
	path := realPath(filepath.Join(dir, sourceIgnore))
	if !a.mayRead(path) || !isFile(path) {
		return nil
	}
	f := a.read(path)
	if f.problem != nil {
		a.gaps = append(a.gaps, a.broken(path, f.problem, string(f.text)))
		return nil
	}
	return ignorePatterns(dir, string(f.text))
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
