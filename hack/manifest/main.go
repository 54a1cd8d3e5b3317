// Command manifest writes deploy/kubernetes/varve.yaml, for users without Helm: the output of the Helm chart
// with its default values. It supports only the template functions that are defined here.
package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"text/template"

	"sigs.k8s.io/yaml"
)

const (
	chart  = "deploy/helm/varve"
	output = "deploy/kubernetes/varve.yaml"
	header = `# varve for Kubernetes: kubectl apply -f varve.yaml
#
# This is deploy/helm/varve with its default values ("make manifest"). Change the chart, not this file.
`
)

func main() {
	text, err := render(".")
	if err == nil {
		err = os.WriteFile(output, text, 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "manifest:", err)
		os.Exit(1)
	}
}

// render returns the manifest for the chart in the repository at root.
func render(root string) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(root, chart, "values.yaml"))
	if err != nil {
		return nil, err
	}
	var values map[string]any
	if err := yaml.Unmarshal(data, &values); err != nil {
		return nil, err
	}
	source, err := os.ReadFile(filepath.Join(root, chart, "templates/varve.yaml"))
	if err != nil {
		return nil, err
	}
	t, err := template.New("varve.yaml").Option("missingkey=error").Funcs(template.FuncMap{
		"toYaml": func(v any) (string, error) {
			b, err := yaml.Marshal(v)
			return strings.TrimSuffix(string(b), "\n"), err
		},
		"hasPrefix": func(prefix, s string) bool { return strings.HasPrefix(s, prefix) },
		"nindent": func(n int, s string) string {
			pad := "\n" + strings.Repeat(" ", n)
			return pad + strings.ReplaceAll(s, "\n", pad)
		},
	}).Parse(`{{define "varve.defaults"}}{{end}}` + string(source)) // no value is missing here
	if err != nil {
		return nil, err
	}
	out := bytes.NewBufferString(header)
	err = t.Execute(out, map[string]any{"Values": values, "Release": map[string]any{"Namespace": "kube-system"}})
	return out.Bytes(), err
}
