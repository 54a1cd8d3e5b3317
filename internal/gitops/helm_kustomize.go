package gitops

import (
	"cmp"
	"path/filepath"

	"sigs.k8s.io/kustomize/api/konfig"
	"sigs.k8s.io/kustomize/api/types"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
	"sigs.k8s.io/kustomize/kyaml/yaml/merge2"

	"github.com/varve-net/varve/internal/gitops/charts"
)

// kustomizeJob is for an entry of helmCharts. home is the folder of local charts.
func (s *stager) kustomizeJob(c types.HelmChart, home string) *job {
	j := &job{Release: charts.Release{
		Name:        cmp.Or(c.ReleaseName, c.NameTemplate, "release-name"), // Helm's default
		Namespace:   cmp.Or(c.Namespace, s.k.Namespace, s.nesting.namespace),
		KubeVersion: c.KubeVersion,
		APIVersions: c.ApiVersions,
		Deployer:    charts.Kustomize,
		SkipCRDs:    !c.IncludeCRDs,
	}}
	if !c.SkipHooks { // kustomize prints hooks like other objects
		j.hooks = []string{"install", "upgrade", "rollback", "delete"}
	}
	if !c.SkipHooks && !c.SkipTests {
		j.hooks = append(j.hooks, "test")
	}
	if c.Repo != "" && c.Version != "" {
		home = filepath.Join(home, c.Name+"-"+c.Version)
	}
	dir := realPath(filepath.Join(s.home, home, c.Name))
	switch {
	case filepath.IsAbs(home) || !s.mayRead(dir):
		j.failf("its folder %s", outside)
	case isDir(dir):
		s.used = append(s.used, dir)
		s.useFolder(j, dir, nil)
	case c.Repo == "":
		j.failf("it has no repo, and %.200q does not exist", filepath.Join(home, c.Name))
	default:
		j.chart.Source = charts.Source{URL: c.Repo, Name: c.Name, Version: c.Version}
	}
	if c.Devel && c.Version == "" {
		j.chart.Source.Version = ">0.0.0-0"
	}
	file := chartLayer("values.yaml", true)
	if c.ValuesFile != "" {
		file = s.fileLayer(c.ValuesFile, filepath.Join(s.home, c.ValuesFile), false)
	}
	switch mode := cmp.Or(c.ValuesMerge, "override"); {
	case mode != "override" && mode != "merge" && mode != "replace":
		j.failf("valuesMerge: %.200q is not one of override, merge, replace", mode)
	case len(c.ValuesInline) == 0:
		j.values = []layer{file}
	case mode == "replace":
		j.values = []layer{textLayer("valuesInline", marshal(c.ValuesInline))}
	default:
		j.values = []layer{withInline(file, c.ValuesInline, mode == "override")}
	}
	for _, name := range c.AdditionalValuesFiles {
		j.values = append(j.values, s.fileLayer(name, filepath.Join(s.home, name), false))
	}
	return j
}

// withInline merges valuesInline and a file as kustomize does. Its null removes a value, while Helm's removes a default.
func withInline(file layer, inline map[string]any, inlineWins bool) layer {
	return layer{name: file.name, path: file.path, read: func(files charts.Files) ([]byte, error) {
		text, err := file.read(files)
		if err != nil {
			return nil, err
		}
		values := charts.Values{}
		if err := values.Merge(text); err != nil {
			return nil, err
		}
		weak, strong := string(values.Text()), string(charts.Values(inline).Text())
		if !inlineWins {
			weak, strong = strong, weak
		}
		both, err := merge2.MergeStrings(strong, weak, false, kyaml.MergeOptions{})
		return []byte(both), err
	}}
}

// addRendering stages the output of Helm. kustomize leaves its objects in the namespace that the chart gives them.
func (s *stager) addRendering(path string) string {
	items := s.renderings[path].items
	for i, it := range items {
		if it.Namespace != "" {
			items[i].Node = With(it.Node, scalar("true"), "metadata", "annotations", konfig.HelmGeneratedAnnotation)
		}
	}
	s.addResource(path)
	return s.ref(path)
}
