package input

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/phrase"
)

var (
	kustomizationNames = []string{"kustomization.yaml", "kustomization.yml", "Kustomization"}
	patchFields        = []string{"patches", "patchesStrategicMerge", "patchesJson6902"}
	// harmlessFields of a kustomization change no policy and no service.
	harmlessFields = []string{"apiVersion", "kind", "metadata", "images", "replicas", "configMapGenerator", "secretGenerator", "generatorOptions", "sortOptions"}
	// plainKind matches the kind of a patch's target, unless it is a regular expression.
	plainKind = regexp.MustCompile(`^[A-Za-z0-9]+$`)
	// seenByPolicies matches a patch that may change what policies see of a workload or a namespace.
	seenByPolicies = regexp.MustCompile(`\b(labels|ports|serviceAccount(Name)?|hostNetwork|metadata/name(space)?)\b|\$patch`)
)

// kustomizationIn returns the path of a folder's kustomization, or "".
func kustomizationIn(dir string) string {
	for _, name := range kustomizationNames {
		if info, err := os.Stat(filepath.Join(dir, name)); err == nil && !info.IsDir() {
			return filepath.Join(dir, name)
		}
	}
	return ""
}

func readKustomization(path string) (*yaml.Node, error) {
	text, err := ReadFile(path)
	if err != nil {
		return nil, err
	}
	root, unread, err := Settings(text)
	if unread != nil {
		return nil, unread
	}
	if problems := Decode(root, new(map[string]any)); len(problems) > 0 {
		return nil, problems[0]
	}
	return root, err
}

// kustomization adds the resources of a kustomization, in its namespace unless an outer one has given another. It
// refuses all else that could change a policy or a service, since the result would differ from that of kustomize.
func (w *walker) kustomization(path, origin, namespace string) {
	dir := filepath.Dir(path)
	root, err := readKustomization(path)
	if err != nil {
		w.entries = append(w.entries, entry{path: path, problem: AsError(err)})
		return
	}
	namespace = cmp.Or(namespace, scalar(Field(root, "namespace")))
	for key, value := range Fields(root) {
		refuse := func(line int, problem string) {
			w.entries = append(w.entries, entry{path: path, problem: &Error{
				Line: line, Path: key.Value, Problem: problem, Remedy: fmt.Sprintf("give the output of `kubectl kustomize %s`", dir),
			}})
		}
		switch {
		case isNull(value) || key.Value == "namespace" || slices.Contains(harmlessFields, key.Value):
		case value.Kind == yaml.SequenceNode && (key.Value == "resources" || key.Value == "bases" || len(value.Content) == 0):
			for _, item := range value.Content {
				if !w.resource(filepath.Join(dir, item.Value), origin, namespace) {
					refuse(item.Line, fmt.Sprintf("%q is neither a file nor a folder with a kustomization on this machine", item.Value))
				}
			}
		case value.Kind == yaml.SequenceNode && slices.Contains(patchFields, key.Value):
			for _, patch := range value.Content {
				if !w.isHarmless(dir, patch) {
					refuse(patch.Line, "varve does not patch policies and services")
				} else if w.workloads && mayChangeWorkload(dir, patch) {
					refuse(patch.Line, "varve does not patch the labels, ports, accounts and networks of workloads")
				}
			}
		default:
			refuse(key.Line, "varve does not do what this field says")
		}
	}
}

// resource adds a file or folder that a kustomization lists. It returns false if there is none.
func (w *walker) resource(path, origin, namespace string) bool {
	info, err := os.Stat(path)
	if err != nil || info.IsDir() && kustomizationIn(path) == "" {
		return false
	}
	resolved := realPath(path)
	if resolved == origin || !w.first(visit{resolved, origin, namespace}) {
		return true
	}
	w.listed[resolved] = true
	if info.IsDir() {
		w.kustomization(kustomizationIn(path), origin, namespace)
	} else {
		w.entries = append(w.entries, entry{path: path, origin: origin, namespace: namespace})
	}
	return true
}

// patchFile returns the path of a patch's file, or "" if the patch is in the kustomization itself.
func patchFile(dir string, patch *yaml.Node) string {
	name := cmp.Or(scalar(Field(patch, "path")), scalar(patch))
	if name == "" || strings.Contains(name, "\n") {
		return ""
	}
	return filepath.Join(dir, name)
}

func patchText(dir string, patch *yaml.Node) ([]byte, error) {
	if path := patchFile(dir, patch); path != "" {
		return ReadFile(path)
	}
	return []byte(cmp.Or(scalar(Field(patch, "patch")), scalar(patch))), nil
}

func mayChangeWorkload(dir string, patch *yaml.Node) bool {
	kind := scalar(Field(Field(patch, "target"), "kind"))
	if kind != "" && kind != "Namespace" && podTemplates[kind] == nil {
		return false
	}
	text, err := patchText(dir, patch)
	return err != nil || seenByPolicies.Match(text)
}

// isHarmless reports whether a patch is certainly only for objects that are passed over.
func (w *walker) isHarmless(dir string, patch *yaml.Node) bool {
	if path := patchFile(dir, patch); path != "" {
		w.listed[realPath(path)] = true
	}
	text, err := patchText(dir, patch)
	if err != nil {
		return false
	}
	f := File{Text: text}
	if target := Field(patch, "target"); target != nil {
		kind := scalar(Field(target, "kind"))
		return plainKind.MatchString(kind) && !slices.Contains(policyKinds, kind) && !slices.Contains(serviceKinds, kind)
	}
	for o, err := range f.Objects() {
		if err != nil || o.Class != Other {
			return false
		}
	}
	return true
}

// patchOf returns the path of a kustomization in a file's folder, or above it, that uses the file as a patch; or "".
func (w *walker) patchOf(path string) string {
	path = realPath(path)
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		patches, known := w.patches[dir]
		if !known {
			patches = patchFiles(dir)
			w.patches[dir] = patches
		}
		if slices.Contains(patches, path) {
			return kustomizationIn(dir)
		}
		if dir == filepath.Dir(dir) {
			return ""
		}
	}
}

func patchFiles(dir string) (paths []string) {
	root, _ := readKustomization(kustomizationIn(dir)) // most folders have none
	for _, field := range patchFields {
		if patches := Field(root, field); patches != nil {
			for _, patch := range patches.Content {
				paths = append(paths, realPath(patchFile(dir, patch)))
			}
		}
	}
	return paths
}

// noteUnlisted names the files and folders beside a kustomization of which it uses nothing.
func (w *walker) noteUnlisted(kustomization string, paths []string) {
	used := map[string]bool{realPath(kustomization): true}
	for path := range w.listed {
		for ; !used[path]; path = filepath.Dir(path) {
			used[path] = true
		}
	}
	if paths = slices.DeleteFunc(paths, func(path string) bool { return used[realPath(path)] }); len(paths) > 0 {
		w.notes = append(w.notes, fmt.Sprintf("not read, since %s does not list them: %s", kustomization, phrase.List(paths, 5)))
	}
}
