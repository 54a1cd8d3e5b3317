package charts

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Chart has its Files, or else a Source.
type Chart struct {
	Source Source
	Files  Files
	// Dependencies are added to the folder charts.
	Dependencies []Chart
}

// Load fetches a chart and its dependencies. The caller may change the map, but not the content of a file.
func (h *Helm) Load(ctx context.Context, c Chart) (Files, error) {
	if c.Files == nil {
		files, err := h.fetch(ctx, c.Source)
		return maps.Clone(files), err
	}
	files := maps.Clone(c.Files)
	for i, dependency := range c.Dependencies {
		more, err := h.Load(ctx, dependency)
		if err != nil {
			return nil, fmt.Errorf("a dependency: %w", err)
		}
		for name, data := range more {
			files[fmt.Sprintf("charts/dependency-%d/%s", i, name)] = data
		}
	}
	return files, nil
}

// Release says how a chart is installed.
type Release struct {
	Name string
	// Namespace is "default" if it is empty.
	Namespace string
	// KubeVersion replaces the version of Kubernetes, and APIVersions add to the APIs of a cluster with varve.
	KubeVersion string
	APIVersions []string
}

var (
	validRelease     = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]*$`)
	validKubeVersion = regexp.MustCompile(`^v?\d[\w.+-]*$`)
	validAPI         = regexp.MustCompile(`^\w[\w./-]*$`)
)

// arguments checks the release, and returns how helm template names it.
func (r Release) arguments() ([]string, error) {
	namespace, version := cmp.Or(r.Namespace, "default"), cmp.Or(r.KubeVersion, kubeVersion)
	switch {
	case !validRelease.MatchString(r.Name):
		return nil, fmt.Errorf("%.200q is no name of a release", r.Name)
	case !validRelease.MatchString(namespace):
		return nil, fmt.Errorf("%.200q is no name of a namespace", namespace)
	case !validKubeVersion.MatchString(version):
		return nil, fmt.Errorf("%.200q is no version of Kubernetes", version)
	}
	for _, api := range r.APIVersions {
		if !validAPI.MatchString(api) {
			return nil, fmt.Errorf("%.200q is no API version", api)
		}
	}
	apis := strings.Join(slices.Concat(servedAPIs, r.APIVersions), ",")
	return []string{"--namespace=" + namespace, "--kube-version=" + version, "--api-versions=" + apis, "--", r.Name}, nil
}

// Render returns the objects of a release, with its hooks. It fails if they depend on what only the cluster knows.
func (h *Helm) Render(ctx context.Context, files Files, values Values, r Release) ([]byte, error) {
	text := values.Text()
	sum := sha256.New()
	fmt.Fprintf(sum, "%q %q", r, text)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(sum, "%q%x", name, sha256.Sum256(files[name]))
	}
	return once(&h.rendered, string(sum.Sum(nil)), func() ([]byte, error) {
		if _, err := r.arguments(); err != nil {
			return nil, err
		}
		return h.inFolder(func(dir string) ([]byte, error) {
			if err := write(dir, files, text); err != nil {
				return nil, err
			}
			return inAnyCluster(files, r, func(r Release) ([]byte, error) { return h.template(ctx, dir, r) })
		})
	})
}

func (h *Helm) template(ctx context.Context, dir string, r Release) ([]byte, error) {
	args, err := r.arguments()
	if err != nil {
		return nil, err
	}
	return h.run(ctx, dir,
		slices.Concat([]string{"template", "--values=" + filepath.Join(dir, "values.yaml")}, args, []string{filepath.Join(dir, "chart")})...)
}

// write puts the chart and its values into a folder. It leaves out schemas, since helm reads each file and URL that they name.
func write(dir string, files Files, values []byte) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for name, data := range files {
		if strings.EqualFold(path.Base(name), "values.schema.json") {
			continue
		}
		if path.Base(name) != "NOTES.txt" {
			data = withoutLookup(data)
		}
		name = filepath.Join("chart", name)
		if err := errors.Join(root.MkdirAll(filepath.Dir(name), 0o700), root.WriteFile(name, data, 0o600)); err != nil {
			return fmt.Errorf("%.200q cannot be copied: %.200q", name, err.Error())
		}
	}
	return root.WriteFile("values.yaml", withoutLookup(values), 0o600)
}
