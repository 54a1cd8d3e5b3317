package gitops

import (
	"cmp"
	"encoding/base64"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/gitops/charts"
	"github.com/varve-net/varve/internal/x/input"
)

const k3sGroup = "helm.cattle.io/"

// k3sObjects returns the objects of a kind that have the name of another object of k3s.
func (r *root) k3sObjects(it item, kind string) []item {
	return slices.DeleteFunc(r.lookup(it, kind, it.Namespace, it.Name), func(other item) bool { return !is(other.Object, k3sGroup, kind) })
}

// k3sJob is for a HelmChart of k3s, with its HelmChartConfig.
func (r *root) k3sJob(it item, parent *build, rel release) *job {
	spec := At(it.Node, "spec")
	j := &job{hooks: deployHooks, Release: charts.Release{Name: rel.name, Namespace: rel.namespace}}
	j.chart.Source = charts.Source{
		URL:       Text(spec, "repo"),
		Name:      Text(spec, "chart"),
		Version:   Text(spec, "version"),
		PlainHTTP: Text(spec, "plainHTTP") == "true",
	}
	if strings.Contains(j.chart.Source.Name, "://") {
		j.chart.Source.URL, j.chart.Source.Name = j.chart.Source.Name, ""
	}
	if content := Text(spec, "chartContent"); content != "" {
		archive, err := base64.StdEncoding.DecodeString(content)
		j.fail(err)
		j.chart.Files, err = charts.Unpack(archive)
		j.fail(err)
	}
	config, unknown, _ := r.single(j, parent, r.k3sObjects(it, "HelmChartConfig"))
	j.needValues(Canonical(At(config.Node, "spec"), false), unknown)
	for _, holder := range []item{it, config} {
		values := At(holder.Node, "spec")
		j.values = append(j.values, fieldLayer(values, "valuesContent"), fieldLayer(values, "values"))
		for _, secret := range Items(values, "valuesSecrets") {
			for _, key := range Items(secret, "keys") {
				text, _ := r.referredValue(j, it, parent, "Secret", Text(secret, "name"), key.Value, false)
				j.values = append(j.values, textLayer(Text(secret, "name"), []byte(text)))
			}
		}
	}
	var parameters []layer
	for key, value := range input.Fields(At(spec, "set")) {
		isTyped := value.ShortTag() == "!!int" || slices.Contains([]string{"true", "false", "null"}, strings.ToLower(value.Value))
		p := charts.Parameter{Path: key.Value, Value: escapeCommas(value.Value), IsString: !isTyped}
		parameters = append(parameters, parameterLayer(p))
	}
	slices.SortFunc(parameters, func(a, b layer) int { return cmp.Compare(a.name, b.name) })
	j.values = append(j.values, parameters...)
	return j
}
