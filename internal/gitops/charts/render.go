package charts

import (
	"bytes"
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

// Deployer says how a tool runs Helm.
type Deployer uint8

// The deployers.
const (
	// Installer installs and upgrades with access to the cluster, as Flux, k3s and helm itself do.
	Installer Deployer = iota
	// ArgoCD runs helm template with the version and the APIs of the cluster. lookup finds nothing, and nothing is an upgrade.
	ArgoCD
	// Kustomize does the same, but knows the cluster's APIs only if Argo CD runs it.
	Kustomize
)

// Release says how a chart is installed.
type Release struct {
	Name string
	// Namespace is "default" if it is empty.
	Namespace string
	Deployer  Deployer
	// KubeVersion replaces the version of Kubernetes. APIVersions are there for certain; for Argo CD, no others are.
	KubeVersion string
	APIVersions []string
	// SkipCRDs leaves out the folder crds, which may have objects of any kind.
	SkipCRDs bool
	// HasSuffix says that the deployer adds a commit, digest or generation to the chart's version.
	HasSuffix bool
}

func (r Release) knowsAllAPIs() bool { return r.Deployer == ArgoCD && len(r.APIVersions) > 0 }

// apis returns the APIs of a variant, beside those that helm has built in.
func (r Release) apis(v variant) []string {
	if r.knowsAllAPIs() || r.Deployer == Kustomize {
		return slices.Concat(r.APIVersions, v.apis())
	}
	return slices.Concat(servedAPIs, r.APIVersions, v.apis())
}

var (
	validRelease     = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]*$`)
	validKubeVersion = regexp.MustCompile(`^v?\d[\w.+-]*$`)
	validAPI         = regexp.MustCompile(`^\w[\w./-]*$`)
)

// arguments checks the release, and returns how helm template names one of its variants.
func (r Release) arguments(v variant) ([]string, error) {
	namespace, version := cmp.Or(r.Namespace, "default"), cmp.Or(r.KubeVersion, v.kubeVersion())
	switch {
	case !validRelease.MatchString(r.Name):
		return nil, fmt.Errorf("%.200q is no name of a release", r.Name)
	case !validRelease.MatchString(namespace):
		return nil, fmt.Errorf("%.200q is no name of a namespace", namespace)
	case !validKubeVersion.MatchString(version):
		return nil, fmt.Errorf("%.200q is no version of Kubernetes", version)
	}
	args := []string{"--namespace=" + namespace, "--kube-version=" + version}
	for _, api := range r.apis(v) {
		if !validAPI.MatchString(api) {
			return nil, fmt.Errorf("%.200q is no API version", api)
		}
		args = append(args, "--api-versions="+api)
	}
	if v.has(factUpgrade) {
		args = append(args, "--is-upgrade")
	}
	return append(args, "--", r.Name), nil
}

// Render returns the objects of a release. It fails if their [Effect] depends on what only the deployer knows.
func (h *Helm) Render(ctx context.Context, files Files, values Values, r Release) (Output, error) {
	sum := sha256.New()
	fmt.Fprintf(sum, "%#v %q %q", r, values.Text(), values.integers())
	for _, name := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(sum, "%q%x", name, sha256.Sum256(files[name]))
	}
	return once(&h.rendered, string(sum.Sum(nil)), func() (out Output, err error) {
		if _, err := r.arguments(nil); err != nil {
			return out, err
		}
		_, err = h.inFolder(func(dir string) (_ []byte, err error) {
			e := h.explore(ctx, dir, files, values, r)
			out, err = e.output()
			if err == nil && slices.Contains(e.likely, factSecret) {
				err = h.explore(ctx, filepath.Join(dir, "policies"), onlyPolicies(files), values, r).readsNoSecret(e.likely)
			}
			return nil, err
		})
		return out, err
	})
}

// explore returns an exploration that keeps its copy of the chart in dir.
func (h *Helm) explore(ctx context.Context, dir string, files Files, values Values, r Release) *exploration {
	c := &chartCopy{Release: r, dir: dir, files: files, values: values, rewritten: map[bool]Files{}, written: Files{}}
	e := &exploration{results: map[string]result{}}
	e.likely, e.unlikely = c.facts()
	e.render = func(v variant, asked []string) ([]byte, error) {
		args, err := c.prepare(v, asked)
		if err != nil {
			return nil, err
		}
		return h.run(ctx, dir, args...)
	}
	return e
}

var templateFile = regexp.MustCompile(`^(charts/[^/]+/)*templates/`)

// onlyPolicies returns a chart in which Helm renders only the templates that mention a policy. The others become
// partials, so that what they define stays.
func onlyPolicies(files Files) Files {
	out := Files{}
	for name, data := range files {
		if templateFile.MatchString(name) && !bytes.Contains(data, []byte("NetworkPolicy")) {
			name = path.Join(path.Dir(name), "_varve-"+path.Base(name))
		}
		out[name] = data
	}
	return out
}

// chartCopy is a chart with its values in a temporary folder.
type chartCopy struct {
	Release
	dir    string
	files  Files
	values Values

	rewritten map[bool]Files // by whether they are lenient
	written   Files          // by their paths in dir
	secret    []byte
}

// facts returns the facts that the deployer knows, apart from those that the chart asks the helpers for.
func (c *chartCopy) facts() (likely, unlikely []string) {
	texts := append(slices.Collect(maps.Values(c.files)), c.values.Text())
	add := func(fact string, words ...string) {
		for _, word := range words {
			if slices.ContainsFunc(texts, func(text []byte) bool { return bytes.Contains(text, []byte(word)) }) {
				likely = append(likely, fact)
				return
			}
		}
		unlikely = append(unlikely, fact)
	}
	add(factChance)
	if c.HasSuffix {
		add(factSuffix)
	}
	if c.Deployer == Installer {
		add(factUpgrade, ".IsUpgrade", ".IsInstall", ".Revision")
	}
	if c.KubeVersion == "" {
		add(factOlder, ".KubeVersion")
		add(factNewer, ".KubeVersion")
	}
	return likely, unlikely
}

// prepare writes a variant, and returns the arguments that render it.
func (c *chartCopy) prepare(v variant, asked []string) ([]string, error) {
	w := rewriter{apis: !c.knowsAllAPIs(), lookups: c.Deployer == Installer, lenient: v.isLenient()}
	if c.rewritten[w.lenient] == nil {
		files, err := w.chart(c.files)
		if err != nil {
			return nil, err
		}
		c.rewritten[w.lenient] = files
	}
	values, _ := w.values(c.values) // they are always written
	if v.has(factSecret) && c.secret == nil {
		c.secret = madeUpSecret(c.files, values)
	}
	metadata, err := c.metadata(v)
	if err != nil {
		return nil, fmt.Errorf("Chart.yaml: %w", err)
	}
	files := maps.Clone(c.rewritten[w.lenient])
	files["Chart.yaml"] = metadata
	files[helpersPath(c.files)] = helpers(c.Release, v, asked, c.secret)
	if err := c.write(files, values); err != nil {
		return nil, err
	}

	flags := []string{"template", "--values=" + filepath.Join(c.dir, "values.yaml")}
	for _, integer := range c.values.integers() {
		flags = append(flags, "--set="+integer)
	}
	if !c.SkipCRDs && !v.has(factUpgrade) && hasOthersAmongCRDs(c.files) { // an upgrade leaves that folder out
		flags = append(flags, "--include-crds")
	}
	args, err := c.arguments(v)
	return slices.Concat(flags, args, []string{filepath.Join(c.dir, "chart")}), err
}

// metadata returns the Chart.yaml of a variant. It takes each version of Kubernetes, so that no variant fails for that.
func (c *chartCopy) metadata(v variant) ([]byte, error) {
	fields := Values{}
	var own Metadata
	if err := errors.Join(unmarshal(c.files["Chart.yaml"], &fields), unmarshal(c.files["Chart.yaml"], &own)); err != nil {
		return nil, err
	}
	delete(fields, "kubeVersion")
	if v.has(factSuffix) {
		version, _, _ := strings.Cut(own.Version, "+")
		fields["version"] = version + "+0123456789ab"
	}
	return fields.Text(), nil
}

var (
	crdFile   = regexp.MustCompile(`^(charts/[^/]+/)*crds/.*\.(yaml|yml|json)$`)
	kindOfTop = regexp.MustCompile(`(?m)^kind: *["']?(\w+)`)
)

// hasOthersAmongCRDs reports whether a folder crds may have more than CRDs, which are large and have no effect.
func hasOthersAmongCRDs(files Files) bool {
	for name, data := range files {
		if !crdFile.MatchString(name) {
			continue
		}
		kinds := kindOfTop.FindAllSubmatch(data, -1)
		if kinds == nil || slices.ContainsFunc(kinds, func(match [][]byte) bool { return string(match[1]) != "CustomResourceDefinition" }) {
			return true
		}
	}
	return false
}

// write puts the files that have changed into the folder.
func (c *chartCopy) write(files Files, values []byte) error {
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(c.dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for name, data := range files {
		name = filepath.Join("chart", name)
		if old, ok := c.written[name]; ok && bytes.Equal(old, data) {
			continue
		}
		if err := errors.Join(root.MkdirAll(filepath.Dir(name), 0o700), root.WriteFile(name, data, 0o600)); err != nil {
			return fmt.Errorf("%.200q cannot be copied: %.200q", name, err.Error())
		}
		c.written[name] = data
	}
	return root.WriteFile("values.yaml", values, 0o600)
}
