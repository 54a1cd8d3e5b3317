package gitops

import (
	"cmp"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// referredKinds are those that objects of Flux and of k3s refer to.
var referredKinds = []string{
	"ConfigMap", "Secret", "GitRepository", "OCIRepository", "HelmRepository",
	"HelmChart", "HelmChartConfig", "Bucket", "SealedSecret", "ExternalSecret",
}

func (r *root) register(items []item) {
	for _, it := range items {
		if key := it.Kind + " " + it.Name; slices.Contains(referredKinds, it.Kind) {
			r.objects[key] = append(r.objects[key], it)
		}
	}
}

// lookup returns the object to which another one refers. It looks in the same root, then in the other roots, then in
// all files of the repository. Of several it returns those whose files are nearest, as a cluster's folder has its own.
func (r *root) lookup(from item, kind, namespace, name string) []item {
	key := kind + " " + name
	fitting := func(items []item) []item {
		return slices.DeleteFunc(slices.Clone(items), func(it item) bool {
			return it.Namespace != namespace && it.Namespace != "" && namespace != ""
		})
	}
	found := fitting(r.objects[key])
	if len(found) == 0 {
		for _, other := range r.roots {
			found = append(found, fitting(other.objects[key])...)
		}
	}
	if len(found) == 0 && !r.alone() {
		found = fitting(r.inRepository(key))
	}
	for _, dir := range upwards(filepath.Dir(from.path)) {
		if near := slices.DeleteFunc(slices.Clone(found), func(it item) bool { return !within(dir, it.path) }); len(near) > 0 {
			return near
		}
	}
	return found
}

// makersOf returns the content of the objects from which a controller makes the Secret of a reference.
func (r *root) makersOf(from item, ref *yaml.Node) (content []string) {
	if Text(ref, "kind") == "Secret" {
		for _, kind := range []string{"SealedSecret", "ExternalSecret"} {
			content = append(content, specsOf(r.lookup(from, kind, from.Namespace, Text(ref, "name")))...)
		}
	}
	return content
}

var referredKind = regexp.MustCompile(`(?m)(^|[{,] *)"?kind"?: *["']?(` + strings.Join(referredKinds, "|") + `)\b`)

func (r *reader) inRepository(key string) []item {
	if r.index == nil {
		r.index = map[string][]item{}
		for _, path := range filesBelow(cmp.Or(r.top, r.dir)) {
			ext := filepath.Ext(path)
			isYAML := ext == ".yaml" || ext == ".yml"
			if !isYAML || !r.read(path).mentions(referredKinds...) || !referredKind.Match(r.read(path).text) {
				continue
			}
			objects, _ := r.read(path).parse() // it is not what the user asked for
			for _, o := range objects {
				r.index[o.Kind+" "+o.Name] = append(r.index[o.Kind+" "+o.Name], item{path, o})
			}
		}
	}
	return r.index[key]
}

// folderOf returns the folder that an object of Flux or Argo CD names by its path in the repository, or "". The path
// may also begin in a subfolder, from which an artifact is made, or in a copy.
func (r *root) folderOf(it item, parent *build, name string) string {
	name = path.Clean("/" + name)
	if r.alone() || (it.Kind == fluxKind && r.isForeign(it, parent, At(it.Node, "spec", "sourceRef"), name)) {
		return ""
	}
	cwd := realPath(".")
	for _, top := range slices.Backward(upwards(filepath.Dir(it.path))) {
		dir := realPath(filepath.Join(top, name))
		cwdIsTop := r.top == "" && top == cwd && cwd != "/"
		switch {
		case !isDir(dir), r.top != "" && !within(r.top, top):
		case r.mayRead(dir):
			return dir
		case cwdIsTop && within(cwd, dir):
			r.allowed = append(r.allowed, cwd)
			return dir
		}
	}
	return ""
}

// repositoryName returns what the URLs of a repository, its mirrors and its forks have in common.
func repositoryName(url string) string {
	return strings.TrimSuffix(path.Base(strings.ToLower(strings.ReplaceAll(url, ":", "/"))), ".git")
}

var remoteURL = regexp.MustCompile(`(?m)^\s*url *= *(\S+)`)

// ownURLs returns the URLs of this repository: its remotes, and known, by which it was reached.
func (r *reader) ownURLs(known []string) []string {
	var remotes []string
	if r.Checkout != nil {
		remotes = r.Checkout.Remotes
	} else if text, err := os.ReadFile(filepath.Join(r.top, ".git", "config")); err == nil && r.top != "" {
		for _, match := range remoteURL.FindAllSubmatch(text, -1) {
			remotes = append(remotes, string(match[1]))
		}
	}
	return slices.DeleteFunc(slices.Concat(known, remotes), func(url string) bool { return !strings.Contains(url, ":") })
}

// isOther reports whether a URL is certainly that of another repository.
func (r *reader) isOther(url string, known []string) bool {
	own := r.ownURLs(known)
	isKnown := url != "" && !strings.Contains(url, "${")
	return len(own) > 0 && isKnown &&
		!slices.ContainsFunc(own, func(own string) bool { return repositoryName(own) == repositoryName(url) })
}

// specsOf returns what decides the content of sources, ConfigMaps and Secrets.
func specsOf(items []item) (texts []string) {
	for _, it := range items {
		texts = append(texts, without(At(it.Node, "spec"), "interval", "refreshInterval", "timeout", "secretRef", "verify", "suspend"))
		for _, field := range []string{"data", "stringData", "binaryData"} {
			texts = append(texts, Canonical(input.Field(it.Node, field), false))
		}
	}
	return texts
}
