package gitops

import (
	"bytes"
	"cmp"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/resid"

	"github.com/varve-net/varve/internal/x/input"
)

// unreadKey is in a generated ConfigMap or Secret if one of its files is not at hand, as is usual for secrets.
const unreadKey = "varve.unread"

// transformations stages all that the kustomization names beside its resources.
func (s *stager) transformations() {
	k := s.k
	for i, p := range k.PatchesStrategicMerge { // they come before the other patches
		patch := types.Patch{Path: string(p)}
		if strings.ContainsAny(patch.Path, "\n{") {
			patch = types.Patch{Patch: patch.Path}
		}
		k.Patches = slices.Insert(k.Patches, i, patch)
	}
	if len(k.CommonLabels) > 0 {
		k.Labels = append(k.Labels, types.Label{Pairs: k.CommonLabels, IncludeSelectors: true})
	}
	k.PatchesStrategicMerge, k.CommonLabels = nil, nil // kustomize would print that they are deprecated
	k.Patches, k.PatchesJson6902 = s.patches(k.Patches), s.patches(k.PatchesJson6902)
	for i, replacement := range k.Replacements {
		if replacement.Path != "" {
			k.Replacements[i].Path = s.yamlFile(replacement.Path)
		}
	}
	k.Replacements = slices.DeleteFunc(k.Replacements, func(r types.ReplacementField) bool {
		return r.Path == "" && r.Source == nil && r.SourceValue == nil
	})
	k.Configurations, k.Crds = s.each(k.Configurations, s.yamlFile), s.each(k.Crds, s.rawFile)
	s.schema = s.schema || len(k.OpenAPI) > 0
	if k.OpenAPI["path"] != "" {
		k.OpenAPI = map[string]string{"path": s.rawFile(k.OpenAPI["path"])}
	}
	for i := range k.ConfigMapGenerator {
		s.generator(&k.ConfigMapGenerator[i].KvPairSources)
	}
	for i := range k.SecretGenerator {
		s.generator(&k.SecretGenerator[i].KvPairSources)
	}
	k.Generators, k.Transformers, k.Validators = s.each(k.Generators, s.plugin), s.each(k.Transformers, s.plugin), nil
}

func (s *stager) patches(patches []types.Patch) (out []types.Patch) {
	for _, p := range patches {
		if p.Path != "" {
			p.Path = s.yamlFile(p.Path)
		} else {
			p.Path = s.yamlText("patch", s.path, []byte(p.Patch))
		}
		p.Patch = ""
		if p.Path != "" {
			out = append(out, p)
		}
	}
	return out
}

// text returns the text of a file that the kustomization names. If there is none, it adds a gap and returns "" as path.
func (s *stager) text(name string) (path string, text []byte) {
	path = s.locate(name)
	if path == "" {
		return "", nil
	}
	f := s.read(path)
	if f.problem != nil {
		s.gaps = append(s.gaps, s.broken(path, f.problem, s.content(path)))
		return "", nil
	}
	return path, f.text
}

// rawFile serves a schema. It is checked against the limits, but keeps its form: kustomize tells JSON from YAML.
func (s *stager) rawFile(name string) string {
	path, text := s.text(name)
	if _, ok := s.documents(name, path, text); !ok {
		return ""
	}
	return s.change(text)
}

func (s *stager) yamlFile(name string) string {
	path, text := s.text(name)
	return s.yamlText(name, path, text)
}

// yamlText serves YAML without aliases, within the limits of all input.
func (s *stager) yamlText(name, path string, text []byte) string {
	roots, ok := s.documents(name, path, text)
	if !ok || len(roots) == 0 {
		return ""
	}
	return s.change(join(roots))
}

func (s *stager) change(text []byte) string {
	s.changes = append(s.changes, string(text))
	return s.serve(text)
}

func (s *stager) documents(name, path string, text []byte) (roots []*yaml.Node, ok bool) {
	for d, err := range input.Documents(text) {
		switch {
		case err != nil && path == s.path:
			s.addGap(Broken, name, "cannot be read: "+err.Error(), "", string(text))
		case err != nil:
			s.gaps = append(s.gaps, s.broken(path, input.AsError(err), string(text)))
		case slices.ContainsFunc(d.Objects, isEncrypted):
			s.gaps = append(s.gaps, s.encrypted(path, d.Objects[0]))
		case d.Root != nil:
			roots = append(roots, d.Root)
			continue
		default:
			continue
		}
		return nil, false
	}
	return roots, path != ""
}

// join returns the text of documents. It begins with a comment, since kustomize takes "[" for the start of JSON.
func join(roots []*yaml.Node) []byte {
	lines := make([][]byte, len(roots))
	for i, root := range roots {
		lines[i] = input.OneLine(root)
	}
	return slices.Concat([]byte("#\n"), bytes.Join(lines, separator), []byte("\n"))
}

var separator = []byte("\n---\n")

func (s *stager) generator(sources *types.KvPairSources) {
	data := func(name string) string {
		path := realPath(filepath.Join(s.home, name))
		isAtHand := !filepath.IsAbs(name) && s.mayRead(path) && isFile(path)
		if !isAtHand || s.read(path).problem != nil {
			if literal := unreadKey + "="; !slices.Contains(sources.LiteralSources, literal) {
				sources.LiteralSources = append(sources.LiteralSources, literal)
			}
			return ""
		}
		text := s.read(path).text
		s.used, s.inputs = append(s.used, path), append(s.inputs, string(text))
		return s.serve(text)
	}
	sources.EnvSources = s.each(sources.EnvSources, data)
	sources.FileSources = s.each(sources.FileSources, func(source string) string {
		key, name, ok := strings.Cut(source, "=")
		if !ok {
			key, name = filepath.Base(source), source
		}
		name = data(name)
		if name == "" {
			return ""
		}
		return key + "=" + name
	})
}

// plugin stages a generator or transformer. Only those that are built into kustomize run.
func (s *stager) plugin(name string) string {
	path, text := s.path, []byte(name)
	if strings.ContainsAny(name, "\n{") {
		name = "apiVersion"
	} else {
		path = s.locate(name)
		if isDir(path) {
			s.addGap(Remote, name, "is a folder of plugins, which are not run", "list the files of kustomize's own plugins", s.content(path))
			return ""
		}
		if path != "" {
			path, text = s.text(name)
		}
	}
	if path == "" {
		return ""
	}
	roots, _ := s.documents(name, path, text) // it has added the gap
	var builtin []*yaml.Node
	for _, root := range roots {
		if Text(root, "apiVersion") == "builtin" && slices.Contains(builtinKinds, Text(root, "kind")) &&
			input.Decode(root, new(map[string]any)) == nil {
			builtin = append(builtin, s.builtin(root, ""))
			continue
		}
		content := []string{Canonical(root, false)}
		for _, file := range Items(root, "files") { // as KSOPS names them
			content = append(content, s.content(filepath.Join(s.home, file.Value)))
		}
		if !s.onlySecrets(root) {
			s.addGap(Remote, name, "needs the plugin "+Text(root, "kind")+", which is not run", "give the output of kustomize", content...)
		}
	}
	if builtin == nil {
		return ""
	}
	return s.change(join(builtin))
}

// onlySecrets reports whether a generator is KSOPS, and decrypts nothing but Secrets.
func (s *stager) onlySecrets(root *yaml.Node) bool {
	return strings.EqualFold(Text(root, "kind"), "ksops") && !slices.ContainsFunc(Items(root, "files"), func(name *yaml.Node) bool {
		path := realPath(filepath.Join(s.home, name.Value))
		if !s.mayRead(path) {
			return true
		}
		objects, problem := s.read(path).parse()
		return problem != nil || slices.ContainsFunc(objects, func(o input.Object) bool { return o.Kind != "Secret" })
	})
}

// builtinKinds read files only by the fields that builtin knows.
var builtinKinds = []string{
	"AnnotationsTransformer", "ImageTagTransformer", "LabelTransformer",
	"NamespaceTransformer", "PatchJson6902Transformer", "PatchStrategicMergeTransformer",
	"PatchTransformer", "PrefixSuffixTransformer", "PrefixTransformer",
	"ReplacementTransformer", "ReplicaCountTransformer", "SuffixTransformer",
}

// builtin stages the files and patches in the settings of a transformer. kustomize matches keys in any case.
func (s *stager) builtin(n *yaml.Node, key string) *yaml.Node {
	among := func(keys ...string) bool {
		return slices.ContainsFunc(keys, func(k string) bool { return strings.EqualFold(k, key) })
	}
	switch {
	case n.Kind == yaml.ScalarNode && Text(n) != "" && among("path", "paths"):
		return scalar(cmp.Or(s.yamlFile(n.Value), s.serve(nil)))
	case n.Kind == yaml.ScalarNode && Text(n) != "" && among("patch", "patches", "jsonOp"):
		roots, _ := s.documents(key, s.path, []byte(n.Value)) // it has added the gap
		return scalar(string(join(roots)))
	case n.Kind == yaml.ScalarNode || (key != "" && !among("paths", "replacements")):
		return n
	}
	out := &yaml.Node{Kind: n.Kind}
	for k, v := range input.Fields(n) {
		out.Content = append(out.Content, scalar(k.Value), s.builtin(v, cmp.Or(k.Value, "-")))
	}
	for _, item := range Items(n) {
		out.Content = append(out.Content, s.builtin(item, key))
	}
	return out
}

// lenientOf returns a kustomization that does not fail for lack of an object.
func (s *stager) lenientOf(k types.Kustomization) types.Kustomization {
	patches := k.Patches
	k.Patches, k.Replicas = nil, nil
	for _, p := range patches {
		if p.Target != nil {
			k.Patches = append(k.Patches, p)
			continue
		}
		for o, err := range (input.File{Text: s.served[filepath.Join(s.home, p.Path)]}).Objects() {
			if err == nil { // the strict kustomization has failed with it
				id := resid.ResId{
					Gvk:       resid.Gvk{Kind: regexp.QuoteMeta(o.Kind)},
					Name:      regexp.QuoteMeta(o.Name),
					Namespace: regexp.QuoteMeta(o.Namespace),
				}
				k.Patches = append(k.Patches, types.Patch{
					Patch:   string(join([]*yaml.Node{o.Node})),
					Target:  &types.Selector{ResId: id},
					Options: p.Options,
				})
			}
		}
	}
	k.ConfigMapGenerator = slices.DeleteFunc(slices.Clone(k.ConfigMapGenerator), func(g types.ConfigMapArgs) bool {
		return needsBase(g.Behavior)
	})
	k.SecretGenerator = slices.DeleteFunc(slices.Clone(k.SecretGenerator), func(g types.SecretArgs) bool { return needsBase(g.Behavior) })
	return k
}

func needsBase(behavior string) bool { return behavior == "merge" || behavior == "replace" }
