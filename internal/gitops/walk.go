package gitops

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
)

var (
	suffixes           = []string{".yaml", ".yml", ".json"}
	kustomizationNames = []string{"kustomization.yaml", "kustomization.yml", "Kustomization"}
)

const chartFile = "Chart.yaml"

type unitKind uint8

const (
	plainFiles unitKind = iota
	namedFile
	kustomization
	chartFolder
)

// unit is what the walk finds in one folder.
type unit struct {
	*reader
	kind unitKind
	dir  string
	// entries are the real paths of the plain files. Of the other folders it is their own.
	entries []string
}

// alone reports whether the unit is a file without its repository, such as the output of kustomize.
func (u *unit) alone() bool { return u.kind == namedFile && u.Checkout == nil }

// walk finds the units of an argument.
func (f *finder) walk(path string) (*reader, error) {
	r := f.newReader(path)
	if path == input.StdinPath {
		text, err := input.Read("stdin", f.Stdin)
		r.names[path] = "stdin"
		return r, r.named(path, text, err)
	}
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, r.renamed(err)
	case f.Checkout != nil && !within(r.top, realPath(path)):
		return nil, fmt.Errorf("%s: is a link that leaves the repository", r.shown(filepath.Clean(path)))
	case info.IsDir():
		return r, r.folder(path, f.Recursive, map[string]bool{})
	case slices.Contains(kustomizationNames, info.Name()):
		return r, r.folder(filepath.Dir(path), false, map[string]bool{})
	}
	resolved := realPath(path)
	r.name(resolved, path)
	if info.Mode().IsRegular() { // read later, once the size of all files is known
		r.units = append(r.units, &unit{reader: r, kind: namedFile, dir: r.dir, entries: []string{resolved}})
		return r, nil
	}
	text, err := input.ReadFile(path)
	return r, r.named(resolved, text, err)
}

// named adds a stream, which can be read only once.
func (r *reader) named(path string, text []byte, err error) error {
	if err != nil && !isProblem(err) {
		return err
	}
	r.keep(path, text, err)
	r.units = append(r.units, &unit{reader: r, kind: namedFile, dir: r.dir, entries: []string{path}})
	return nil
}

func (r *reader) folder(path string, recursive bool, visited map[string]bool) error {
	dir := realPath(path)
	if visited[dir] || dir == r.charts {
		return nil
	}
	visited[dir] = true
	files, folders, err := list(path)
	if err != nil {
		return r.renamed(err)
	}
	u := &unit{reader: r, dir: dir, entries: []string{dir}}
	switch {
	case kustomizationIn(dir) != "":
		u.kind = kustomization
		if dir == r.dir || !r.isComponent(dir) {
			r.units = append(r.units, u)
		}
		return nil
	case isChart(dir):
		u.kind, r.units = chartFolder, append(r.units, u)
		return nil
	}
	u.entries = nil
	for _, name := range files {
		switch resolved := realPath(name); {
		case !isManifest(name):
		case !slices.Contains(suffixes, filepath.Ext(name)):
			r.passOver("%s: is not read; write its suffix in lower case", r.shown(filepath.Join(dir, filepath.Base(name))))
		default:
			if r.Checkout != nil && !within(r.top, resolved) {
				resolved = filepath.Join(dir, filepath.Base(name)) // reading it fails
			}
			r.name(resolved, name)
			u.entries = append(u.entries, resolved)
		}
	}
	if len(u.entries) > 0 {
		r.units = append(r.units, u)
		if !recursive {
			r.skipped = append(r.skipped, slices.DeleteFunc(folders, func(sub string) bool { return realPath(sub) == r.charts })...)
			return nil
		}
	}
	for _, sub := range folders {
		if r.Checkout != nil && !within(r.top, realPath(sub)) { // no deployer follows a link out of the repository
			continue
		}
		if err := r.folder(sub, true, visited); err != nil {
			return err
		}
	}
	return nil
}

// list returns the paths of a folder's files and subfolders. It leaves out hidden folders, such as .git, and the files
// in which macOS keeps attributes.
func list(dir string) (files, folders []string, err error) {
	files, folders, err = listAll(dir)
	return files, slices.DeleteFunc(folders, func(path string) bool { return strings.HasPrefix(filepath.Base(path), ".") }), err
}

// listAll also returns the hidden folders in which Flux and Argo CD look.
func listAll(dir string) (files, folders []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		switch {
		case e.IsDir() || (e.Type() == os.ModeSymlink && isDir(path)):
			if !slices.Contains([]string{".git", ".github", ".circleci"}, e.Name()) {
				folders = append(folders, path)
			}
		case !strings.HasPrefix(e.Name(), "._"):
			files = append(files, path)
		}
	}
	return files, folders, err
}

// filesBelow returns the files in a folder and its subfolders. It follows no link to a folder.
func filesBelow(dir string) []string {
	files, folders, _ := list(dir) // who needs a folder has reported that it cannot be listed
	for _, sub := range folders {
		if info, err := os.Lstat(sub); err == nil && info.IsDir() {
			files = append(files, filesBelow(sub)...)
		}
	}
	return files
}

func isManifest(path string) bool {
	return slices.Contains(suffixes, strings.ToLower(filepath.Ext(path)))
}

func isChart(dir string) bool { return isFile(filepath.Join(dir, chartFile)) }

// kustomizationIn returns the path of a folder's kustomization, or "".
func kustomizationIn(dir string) string {
	for _, name := range kustomizationNames {
		if path := filepath.Join(dir, name); isFile(path) {
			return path
		}
	}
	return ""
}

func (r *reader) isComponent(dir string) bool {
	objects, _ := r.read(kustomizationIn(dir)).parse() // staging reports a problem
	return len(objects) > 0 && objects[0].Kind == "Component"
}

// tooLarge checks the size of all plain files before one is read.
func tooLarge(paths []string, units []*unit) *input.Error {
	var total int64
	for _, u := range units {
		for _, path := range u.entries {
			if info, err := os.Stat(path); err == nil && info.Size() <= input.MaxBytes { // a larger file is not read
				total += info.Size()
			}
		}
	}
	if total <= input.MaxTotalBytes {
		return nil
	}
	return &input.Error{
		Source:  phrase.List(paths, 3),
		Problem: fmt.Sprintf("larger than the limit of %d MiB", input.MaxTotalBytes>>20),
		Remedy:  "split the input",
	}
}
