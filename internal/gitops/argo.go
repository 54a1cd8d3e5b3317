package gitops

import (
	"cmp"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"sigs.k8s.io/kustomize/api/types"

	"github.com/varve-net/varve/internal/x/input"
)

const argoGroup = "argoproj.io"

// argoSource is a source of an Application.
type argoSource struct {
	RepoURL   string `json:"repoURL"`
	Path      string `json:"path"`
	Chart     string `json:"chart"`
	Directory struct {
		Recurse bool   `json:"recurse"`
		Include string `json:"include"`
		Exclude string `json:"exclude"`
	} `json:"directory"`
	Kustomize struct {
		Namespace               string            `json:"namespace"`
		NamePrefix              string            `json:"namePrefix"`
		NameSuffix              string            `json:"nameSuffix"`
		CommonLabels            map[string]string `json:"commonLabels"`
		CommonAnnotations       map[string]string `json:"commonAnnotations"`
		LabelWithoutSelector    bool              `json:"labelWithoutSelector"`
		LabelIncludeTemplates   bool              `json:"labelIncludeTemplates"`
		Components              []string          `json:"components"`
		IgnoreMissingComponents bool              `json:"ignoreMissingComponents"`
		Patches                 []types.Patch     `json:"patches"`
	} `json:"kustomize"`
}

// application renders what an Application of Argo CD deploys.
func (r *root) application(it item, parent *build) (builds []*build) {
	spec := At(it.Node, "spec")
	sources := Items(spec, "sources")
	if len(sources) == 0 && At(spec, "source") != nil {
		sources = []*yaml.Node{At(spec, "source")}
	}
	namespace := Text(spec, "destination", "namespace")
	for _, source := range sources {
		if Text(source, "ref") == "" || Text(source, "path")+Text(source, "chart") != "" {
			builds = append(builds, r.argoSource(it, parent, source, namespace))
		}
	}
	if labels := At(spec, "syncPolicy", "managedNamespaceMetadata", "labels"); labels != nil && namespace != "" {
		n := With(With(nil, scalar("v1"), "apiVersion"), scalar("Namespace"), "kind")
		objects, _ := input.ObjectsOf(With(With(n, scalar(namespace), "metadata", "name"), labels, "metadata", "labels")) // its header is ours
		builds = append(builds, &build{items: []item{{it.path, objects[0]}}})
	}
	cluster := cmp.Or(Text(spec, "destination", "name"), Text(spec, "destination", "server"))
	each := strings.Contains(cluster, "{{")
	if cluster == "in-cluster" || strings.Contains(cluster, "kubernetes.default.svc") || each {
		cluster = ""
	}
	builds = append(builds, &build{gaps: []Part{r.setting(it, clusterChange, "", cluster)}})
	if each {
		cluster = EachCluster
	}
	for _, b := range builds {
		b.by, b.namespace, b.cluster = &it, namespace, cluster
	}
	return builds
}

func (r *root) argoSource(it item, parent *build, node *yaml.Node, namespace string) *build {
	var source argoSource
	content := []string{Canonical(node, false), namespace}
	if err := decode(node, &source); err != nil {
		return &build{gaps: []Part{r.about(it, Broken, err.Error(), "", content...)}}
	}
	foreign, dir := r.isOther(source.RepoURL, parent.sources), ""
	if !foreign {
		foreign = strings.Trim(source.Path, "./") == "" && !r.alone() && len(r.ownURLs(parent.sources)) == 0
	}
	if !foreign && source.Chart == "" {
		dir = r.folderOf(it, parent, source.Path)
	}
	// The options of a tool choose it. Without any, a kustomization wins over a chart.
	forOther := At(node, "kustomize") != nil || At(node, "directory") != nil || kustomizationIn(dir) != ""
	forHelm := At(node, "helm") != nil || !forOther
	isHelm := forHelm && dir != "" && isChart(dir)
	b := &build{}
	switch {
	case source.Chart != "" || isHelm:
		return r.argoChart(it, parent, node, dir, content)
	case dir == "":
		return &build{gaps: []Part{r.notAtHand(it, source.Path, foreign, content)}}
	case kustomizationIn(dir) != "" && At(node, "directory") == nil:
		b = r.render(r.stageFolder(dir, nesting{}, source.edit(dir)))
	default:
		r.argoFiles(b, dir, dir, source)
	}
	if At(node, "plugin") != nil {
		b.gaps = append(b.gaps, r.about(it, Remote, "its plugin is not run", "give the plugin's output", Canonical(At(node, "plugin"), false)))
	}
	for _, path := range argoOverrides(it, dir) {
		if isFile(path) {
			b.used = append(b.used, path)
			b.gaps = append(b.gaps, r.gap(Remote, path, 0, "overrides of Argo CD are not read", "write them into the Application", r.content(path)))
		}
	}
	b.sources, b.gaps = []string{source.RepoURL}, append(b.gaps,
		r.setting(it, versionChange, versionRemedy, cmp.Or(Text(node, "targetRevision"), "HEAD")))
	return b
}

// argoOverrides returns the files in a folder that may change an Application's source.
func argoOverrides(it item, dir string) []string {
	return []string{filepath.Join(dir, ".argocd-source.yaml"), filepath.Join(dir, ".argocd-source-"+it.Name+".yaml")}
}

// edit does what Argo CD does with `kustomize edit`.
func (s argoSource) edit(dir string) func(*types.Kustomization) {
	o := s.Kustomize
	return func(k *types.Kustomization) {
		k.Namespace = cmp.Or(o.Namespace, k.Namespace)
		k.NamePrefix = cmp.Or(o.NamePrefix, k.NamePrefix)
		k.NameSuffix = cmp.Or(o.NameSuffix, k.NameSuffix)
		if len(o.CommonLabels) > 0 {
			k.Labels = append(k.Labels, types.Label{
				Pairs:            o.CommonLabels,
				IncludeSelectors: !o.LabelWithoutSelector,
				IncludeTemplates: o.LabelIncludeTemplates,
			})
		}
		for key, value := range o.CommonAnnotations {
			if k.CommonAnnotations == nil {
				k.CommonAnnotations = map[string]string{}
			}
			k.CommonAnnotations[key] = value
		}
		k.Patches = append(k.Patches, o.Patches...)
		for _, name := range o.Components {
			if !o.IgnoreMissingComponents || isDir(filepath.Join(dir, name)) {
				k.Components = append(k.Components, name)
			}
		}
	}
}

// argoFiles adds the files of a source of the type directory. Argo CD passes over files without objects.
func (r *root) argoFiles(b *build, base, dir string, source argoSource) {
	files, folders, err := listAll(dir)
	if err != nil {
		b.gaps = append(b.gaps, r.unlistable(dir, err))
	}
	for _, name := range files {
		path, rel, ext := realPath(name), relative(base, name), filepath.Ext(name)
		if !slices.Contains(suffixes, ext) && ext != ".jsonnet" {
			continue
		}
		b.used = append(b.used, path)
		switch d := source.Directory; {
		case d.Exclude != "" && globMatches(d.Exclude, rel), d.Include != "" && !globMatches(d.Include, rel):
		case !r.mayRead(path):
			b.gaps = append(b.gaps, r.gap(Remote, name, 0, outside, "move it into the repository", rel))
		case ext == ".jsonnet":
			b.gaps = append(b.gaps, r.gap(Remote, path, 0, "Jsonnet is not run", "give its output", r.content(base)))
		case r.read(path).mentions("+argocd:skip-file-rendering"), r.read(path).problem == nil && isSettings(r.read(path), path):
		default:
			items, gaps := r.items(path)
			b.items, b.gaps = append(b.items, items...), append(b.gaps, gaps...)
		}
	}
	for _, sub := range folders {
		if source.Directory.Recurse && realPath(sub) == sub {
			r.argoFiles(b, base, sub, source)
		} else {
			b.excluded = append(b.excluded, sub)
		}
	}
}

// globMatches matches as Argo CD does for include and exclude: * also matches slashes, and {a,b} is a choice.
func globMatches(pattern, name string) bool {
	expression := strings.NewReplacer(`\*`, ".*", `\?`, ".", `\{`, "(", `\}`, ")", `\[!`, "[^", `\[`, "[", `\]`, "]").
		Replace(regexp.QuoteMeta(pattern))
	if strings.Contains(pattern, "{") {
		expression = strings.ReplaceAll(expression, ",", "|")
	}
	matched, _ := regexp.MatchString("^(?:"+expression+")$", name) // Argo CD takes an invalid pattern as no match
	return matched
}
