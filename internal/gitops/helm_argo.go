package gitops

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/gitops/charts"
)

// argoJob is for a source that is a chart. dir is its folder, if the repository has it. settings has the versions of the
// repository from which Argo CD reads the chart or its values.
func (r *root) argoJob(it item, parent *build, source *yaml.Node, dir string, rel release) (j *job, settings []Part) {
	options := At(source, "helm")
	j = &job{hooks: deployHooks, Release: charts.Release{
		Name:        rel.name,
		Namespace:   cmp.Or(Text(options, "namespace"), rel.namespace),
		KubeVersion: Text(options, "kubeVersion"),
		Deployer:    charts.ArgoCD,
		SkipCRDs:    Text(options, "skipCrds") == "true",
	}}
	for _, api := range Items(options, "apiVersions") {
		j.APIVersions = append(j.APIVersions, api.Value)
	}
	if r.variablesOf(parent).byFlux {
		j.needValues(Canonical(source, false), r.unknownIn(parent, it))
	}
	if At(source, "plugin") != nil || (dir != "" && slices.ContainsFunc(argoOverrides(it, dir), isFile)) {
		j.failf("it has a plugin, or overrides in .argocd-source.yaml")
	}
	for _, s := range append([]*yaml.Node{source}, Items(it.Node, "spec", "sources")...) {
		if (s == source && dir != "") || Text(s, "ref") != "" {
			settings = append(settings, r.setting(it, versionChange, versionRemedy, Text(s, "ref"), cmp.Or(Text(s, "targetRevision"), "HEAD")))
		}
	}
	if dir != "" {
		r.useFolder(j, dir, nil)
	} else {
		j.chart.Source = charts.Source{URL: Text(source, "repoURL"), Name: Text(source, "chart"), Version: Text(source, "targetRevision")}
		if !strings.Contains(j.chart.Source.URL, "://") {
			j.chart.Source.URL = "oci://" + j.chart.Source.URL
		}
	}
	listed := map[string]bool{}
	for _, name := range Items(options, "valueFiles") {
		if listed[name.Value] {
			j.failf("valueFiles: %.200q is there twice, and versions of Argo CD differ in which place counts", name.Value)
		}
		listed[name.Value] = true
		j.values = append(j.values, r.argoValueFile(j, it, parent, dir, name.Value, Text(options, "ignoreMissingValueFiles") == "true"))
	}
	if object := At(options, "valuesObject"); object != nil && object.Kind == yaml.MappingNode {
		j.values = append(j.values, fieldLayer(options, "valuesObject"))
	} else {
		j.values = append(j.values, fieldLayer(options, "values"))
	}
	j.argoParameters(it, source)
	for _, p := range Items(options, "fileParameters") { // Helm reads --set-file last
		file := r.argoValueFile(j, it, parent, dir, Text(p, "path"), false)
		file.parameter = &charts.Parameter{Path: Text(p, "name"), IsLiteral: true}
		j.values = append(j.values, file)
	}
	return j, settings
}

func (r *root) argoValueFile(j *job, it item, parent *build, dir, name string, optional bool) layer {
	first, rest, _ := strings.Cut(name, "/")
	sources := Items(it.Node, "spec", "sources")
	ref := slices.IndexFunc(sources, func(s *yaml.Node) bool { return "$"+Text(s, "ref") == first })
	hasVariable := strings.Contains(rest, "$") || (ref < 0 && strings.Contains(first, "$"))
	switch {
	case strings.ContainsAny(name, "*?[:") || hasVariable:
		j.failf("the file of values %.200q is a pattern or a URL, or has a variable", name)
	case ref >= 0 && r.isOther(Text(sources[ref], "repoURL"), parent.sources):
		j.failf("the file of values %.200q is in another repository", name)
	case ref >= 0 || (dir != "" && first == ""):
		return r.repositoryLayer(it, parent, name, rest, optional)
	case dir != "":
		return r.fileLayer(name, filepath.Join(dir, name), optional)
	}
	return chartLayer(name, optional)
}

// repositoryLayer is for a file whose path begins at the top of the repository.
func (r *root) repositoryLayer(it item, parent *build, name, path string, optional bool) layer {
	dir := r.folderOf(it, parent, filepath.Dir(path))
	if dir == "" && (r.top == "" || r.alone()) {
		return layer{name: name, read: func(charts.Files) ([]byte, error) { return nil, errNotAtHand }}
	}
	if dir == "" {
		dir = filepath.Join(r.top, filepath.Dir(path))
	}
	return r.fileLayer(name, filepath.Join(dir, filepath.Base(path)), optional)
}

func (j *job) argoParameters(it item, source *yaml.Node) {
	options := At(source, "helm")
	environment := map[string]string{
		"$":                                 "$",
		"ARGOCD_APP_NAMESPACE":              Text(it.Node, "spec", "destination", "namespace"),
		"ARGOCD_APP_PROJECT_NAME":           cmp.Or(Text(it.Node, "spec", "project"), "default"),
		"ARGOCD_APP_SOURCE_PATH":            Text(source, "path"),
		"ARGOCD_APP_SOURCE_TARGET_REVISION": Text(source, "targetRevision"),
	}
	for _, isString := range []bool{false, true} { // Helm reads --set before --set-string
		for _, p := range Items(options, "parameters") {
			if isString != (Text(p, "forceString") == "true") {
				continue
			}
			value := os.Expand(Text(p, "value"), func(name string) string {
				value, known := environment[name]
				if !known { // such as the commit, or the name, which depends on the namespace of Argo CD itself
					j.failf("the parameter %.200q has a variable of Argo CD", Text(p, "name"))
				}
				return value
			})
			if !strings.HasPrefix(value, "{") || !strings.HasSuffix(value, "}") {
				value = escapeCommas(value)
			}
			j.values = append(j.values, parameterLayer(charts.Parameter{Path: Text(p, "name"), Value: value, IsString: isString}))
		}
	}
}

var comma = regexp.MustCompile(`\\?,`)

func escapeCommas(value string) string { return comma.ReplaceAllLiteralString(value, `\,`) }
