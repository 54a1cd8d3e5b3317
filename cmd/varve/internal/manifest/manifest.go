// Package manifest generates the files of the Helm chart that follow from the settings, and
// deploy/kubernetes/varve.yaml for users without Helm. It needs the program helm.
//
// `make manifest` runs it through its test: `go install ./cmd/...` would install a program here.
package manifest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
)

const (
	chart  = "deploy/helm/varve"
	header = `# varve for Kubernetes: kubectl apply -f varve.yaml
#
# This is deploy/helm/varve with its default values ("make manifest"). Change the chart, not this file.
`
)

// generate calls write for each file of the repository at root. Helm reads the earlier files to make the last one.
func generate(root string, write func(path string, text []byte) error) error {
	dir := filepath.Join(root, chart)
	values := chartValues()
	schema, defaults, err := describe(values)
	if err != nil {
		return err
	}
	for name, text := range map[string]string{
		"values.yaml":          valuesFile(values),
		"values.schema.json":   jsonFile(schema),
		"files/defaults.json":  jsonFile(defaults),
		"files/needs.yaml":     needsFile(values),
		"templates/_flags.tpl": flagsTemplate(values),
	} {
		if err := write(filepath.Join(dir, name), []byte(text)); err != nil {
			return err
		}
	}
	text, err := render(dir)
	if err != nil {
		return err
	}
	return write(filepath.Join(root, "deploy/kubernetes/varve.yaml"), text)
}

var sourceComment = regexp.MustCompile(`(?m)^# Source: .*\n`)

// render returns the chart's objects without those for `helm uninstall`. The admission policy comes before the pods.
func render(dir string) ([]byte, error) {
	args := []string{"template", "varve", dir, "--namespace=kube-system", "--kube-version=1.34.0"}
	for _, name := range []string{"rights", "admission", "configmaps", "daemonset", "proxy"} {
		args = append(args, "--show-only=templates/"+name+".yaml")
	}
	helm := exec.Command("helm", args...)
	helm.Stderr = os.Stderr
	text, err := helm.Output()
	if err != nil {
		return nil, fmt.Errorf("helm template: %w; `make manifest` and `make test` install Helm", err)
	}
	return append([]byte(header), bytes.TrimPrefix(sourceComment.ReplaceAll(text, nil), []byte("---\n"))...), nil
}
