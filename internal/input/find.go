package input

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/phrase"
)

// StdinPath is the path that means standard input.
const StdinPath = "-"

// ErrNoFiles is returned by [Find] for a folder without manifests.
var ErrNoFiles = errors.New("has no files")

var suffixes = []string{".yaml", ".yml", ".json"}

// MayRead reports whether [Find] may read a file with this name from a folder.
func MayRead(name string) bool {
	return slices.Contains(suffixes, strings.ToLower(filepath.Ext(name))) || slices.Contains(kustomizationNames, name)
}

// File is a file of manifests.
type File struct {
	Name string // for messages: its path, or "stdin"
	Text []byte // UTF-8
	// Err says why the file cannot be used, and names it. Then there is no Text.
	Err *Error
}

// Objects yields the objects of the file. An error is an [Error] with the file's name, and is the last thing yielded.
func (f File) Objects() iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		if f.Err != nil {
			yield(Object{}, f.Err)
			return
		}
		for d, err := range Documents(f.Text) {
			if err != nil {
				yield(Object{}, AsError(err).In(f.Name))
				return
			}
			for _, o := range d.Objects {
				if !yield(o, nil) {
					return
				}
			}
		}
	}
}

// Options of [Find].
type Options struct {
	// Stdin is read for the path "-".
	Stdin io.Reader
	// Recursive also reads the subfolders of a folder that has manifests of its own.
	Recursive bool
	// Workloads says that the caller also reads workloads and namespaces. A kustomization must then not patch what
	// policies see of them.
	Workloads bool
}

// Find reads files, standard input, and the manifests in folders. Of a folder it reads
//
//   - what its kustomization.yaml lists, if it has one;
//   - else its files *.yaml, *.yml and *.json, and its subfolders if it has no such file or with Recursive.
//
// notes tell the user what was not read, and why. err is for a path that cannot be read at all; a problem in a file
// is in [File.Err].
func Find(paths []string, opt Options) (files []File, notes []string, err error) {
	var entries []entry
	patches, listed := map[string][]string{}, map[string]bool{}
	for _, path := range paths {
		w := walker{visited: map[visit]bool{}, listed: map[string]bool{}, patches: patches, workloads: opt.Workloads}
		if err := w.argument(path, opt.Recursive); err != nil {
			return nil, nil, err
		}
		// A base is read as a part of its overlay, not also by itself.
		found := slices.DeleteFunc(w.entries, func(e entry) bool { return e.problem == nil && w.listed[e.origin] })
		if len(found) == 0 {
			return nil, nil, fmt.Errorf("%s: %w %s", path, ErrNoFiles, strings.Join(suffixes, ", "))
		}
		entries, notes = append(entries, found...), append(notes, w.notes...)
		maps.Copy(listed, w.listed)
	}
	// The shell's *.yaml names a kustomization, and also the files that it lists.
	entries = slices.DeleteFunc(entries, func(e entry) bool { return listed[e.origin] && !isDir(e.origin) })
	var total int64
	for _, e := range entries {
		if info, err := os.Stat(e.path); err == nil && info.Size() <= MaxBytes { // a larger file is not read
			total += info.Size()
		}
	}
	if total > MaxTotalBytes {
		return []File{{Name: phrase.List(paths, 3), Err: tooLarge(MaxTotalBytes).In(phrase.List(paths, 3))}}, notes, nil
	}
	for _, e := range entries {
		f, err := e.read(opt.Stdin)
		if problem, ok := errors.AsType[*Error](err); ok {
			f.Text, f.Err = nil, problem.In(f.Name)
		} else if err != nil {
			return nil, nil, err
		}
		files = append(files, f)
	}
	return files, notes, nil
}

// entry is a file that Find will read.
type entry struct {
	path      string
	origin    string // the real path of the file itself, or of the folder with the outermost kustomization that lists it
	namespace string // that a kustomization gives to its objects
	problem   *Error
}

func (e entry) read(stdin io.Reader) (f File, err error) {
	f.Name = e.path
	switch {
	case e.problem != nil:
		return f, e.problem
	case e.path == StdinPath:
		f.Name = "stdin"
		f.Text, err = Read(f.Name, stdin)
	default:
		f.Text, err = ReadFile(e.path)
	}
	if err == nil && e.namespace != "" {
		f.Text, err = withNamespace(f.Text, e.namespace)
	}
	return f, err
}

// visit is a folder or file with the circumstances in which it is read. Links and kustomizations can form loops.
type visit struct{ path, origin, namespace string }

// walker finds the files for one argument.
type walker struct {
	entries []entry
	notes   []string
	visited map[visit]bool
	listed  map[string]bool     // the real paths that kustomizations name
	patches map[string][]string // by folder: the real paths of the patches that its kustomization names

	workloads bool // Options.Workloads
}

func (w *walker) first(v visit) bool {
	seen := w.visited[v]
	w.visited[v] = true
	return !seen
}

func (w *walker) argument(path string, recursive bool) error {
	if path == StdinPath {
		w.entries = append(w.entries, entry{path: path})
		return nil
	}
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return err
	case info.IsDir():
		return w.folder(path, recursive)
	case slices.Contains(kustomizationNames, info.Name()):
		return w.folder(filepath.Dir(path), false)
	}
	w.file(path)
	return nil
}

func (w *walker) file(path string) {
	w.entries = append(w.entries, entry{path: path, origin: realPath(path)})
	if by := w.patchOf(path); by != "" {
		w.notes = append(w.notes, fmt.Sprintf("%s: is read as whole objects, but %s uses it as a patch; give the output of `kubectl kustomize %s`", path, by, filepath.Dir(by)))
	}
}

func (w *walker) folder(dir string, recursive bool) error {
	if !w.first(visit{path: realPath(dir)}) {
		return nil
	}
	files, folders, err := list(dir)
	if err != nil {
		return err
	}
	if path := kustomizationIn(dir); path != "" {
		w.kustomization(path, realPath(dir), "")
		w.noteUnlisted(path, slices.Concat(files, folders))
		return nil
	}
	if chart := filepath.Join(dir, "Chart.yaml"); slices.Contains(files, chart) && slices.Contains(folders, filepath.Join(dir, "templates")) {
		w.entries = append(w.entries, entry{path: chart, problem: &Error{Problem: "the folder is a Helm chart", Remedy: "give the output of `helm template`"}})
		return nil
	}
	before := len(w.entries)
	for _, path := range files {
		if slices.Contains(suffixes, filepath.Ext(path)) {
			w.file(path)
		} else {
			w.notes = append(w.notes, path+": is not read; write its suffix in lower case")
		}
	}
	if !recursive && len(w.entries) > before {
		if len(folders) > 0 {
			w.notes = append(w.notes, fmt.Sprintf("subfolders are not read: %s; name them, or give --recursive", phrase.List(folders, 5)))
		}
		return nil
	}
	for _, sub := range folders {
		if err := w.folder(sub, true); err != nil {
			return err
		}
	}
	return nil
}

// list returns the paths of a folder's manifests, with suffixes in any case, and of its subfolders. It leaves out hidden
// folders, such as .git, and the files in which macOS keeps attributes.
func list(dir string) (files, folders []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		switch {
		case isDir(path):
			if !strings.HasPrefix(e.Name(), ".") {
				folders = append(folders, path)
			}
		case strings.HasPrefix(e.Name(), "._"):
		case slices.Contains(suffixes, strings.ToLower(filepath.Ext(path))):
			files = append(files, path)
		}
	}
	return files, folders, err
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// realPath returns one name for all paths to a file.
func realPath(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}
