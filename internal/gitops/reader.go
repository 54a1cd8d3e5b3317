package gitops

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
)

// reader reads what one argument leads to. All paths in it are real paths.
type reader struct {
	*finder
	given string // the argument's folder, as the user wrote it
	dir   string
	top   string // of the git repository; "" outside of one
	// allowed has the folders that kustomizations may read. Outside of git, the bases join the argument.
	allowed []string
	charts  string
	names   map[string]string // of files that the walk has met
	units   []*unit
	skipped []string // subfolders, without Recursive
	stages  map[string]*stage
	origins map[string]item
	index   map[string][]item // the objects in the repository's files, by kind
}

func (f *finder) newReader(path string) *reader {
	r := &reader{finder: f, given: path, names: map[string]string{}, stages: map[string]*stage{}, origins: map[string]item{}}
	if !isDir(path) {
		r.given = filepath.Dir(path)
	}
	r.dir = realPath(r.given)
	if f.Checkout != nil {
		r.top = realPath(f.Checkout.Top)
	}
	for _, dir := range upwards(r.dir) {
		if _, err := os.Lstat(filepath.Join(dir, ".git")); err == nil && r.top == "" {
			r.top = dir
		}
	}
	r.allowed = []string{r.dir}
	if r.top != "" {
		r.allowed = []string{r.top}
	}
	if f.Charts != "" {
		r.charts = realPath(f.Charts)
	}
	return r
}

func (r *reader) mayRead(path string) bool {
	if r.top != "" && within(filepath.Join(r.top, ".git"), path) { // CI keeps its token there
		return false
	}
	return slices.ContainsFunc(r.allowed, func(dir string) bool { return within(dir, path) })
}

func (r *reader) name(path, given string) {
	if r.Checkout == nil {
		r.names[path] = given
	}
}

// shown returns the name of a path for messages.
func (r *reader) shown(path string) string {
	switch {
	case r.names[path] != "":
		return r.names[path]
	case r.Checkout != nil && within(r.top, path):
		return r.Checkout.Revision + ":" + relative(r.top, path)
	case r.Checkout != nil:
		return path
	}
	return filepath.Join(r.given, relative(r.dir, path))
}

// relative returns a name of a path that is the same in each copy of the tree.
func (r *reader) relative(path string) string { return relative(r.dir, path) }

// renamed hides the folder of a checkout in an error.
func (r *reader) renamed(err error) error {
	if e, ok := errors.AsType[*os.PathError](err); ok && r.Checkout != nil {
		e.Path = r.shown(e.Path)
	}
	return err
}

// maxParsedBytes is how much text is kept as trees, which take far more memory. Plain files are not.
const maxParsedBytes = 128 << 20

// file is the content of a file.
type file struct {
	*finder
	text    []byte
	problem *input.Error // why the text cannot be used

	parsed   bool
	objects  []input.Object
	warnings []*input.Error
	invalid  *input.Error
}

func isProblem(err error) bool {
	_, ok := errors.AsType[*input.Error](err)
	return ok
}

// read returns a file. The caller has checked that it may be read.
func (r *reader) read(path string) *file {
	if f := r.files[path]; f != nil {
		return f
	}
	info, err := os.Lstat(path)
	var data []byte
	switch {
	case r.err != nil:
		err = r.err
	case err == nil && !info.Mode().IsRegular():
		err = errors.New("is no regular file, or a link that leads nowhere in the repository")
	case err == nil:
		data, err = readBytes(path)
	}
	if e, ok := errors.AsType[*os.PathError](err); ok {
		err = e.Err
	}
	if err != nil {
		if info != nil { // so that a change shows
			data = fmt.Append(nil, info.Size())
		}
		return r.keep(path, data, err)
	}
	text, err := input.Text(data)
	return r.keep(path, text, err)
}

func readBytes(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return input.ReadBytes(f, input.MaxBytes)
}

func (r *reader) keep(path string, text []byte, err error) *file {
	f := &file{finder: r.finder, text: text}
	if err != nil {
		f.problem = input.AsError(err)
	}
	r.bytes += len(text)
	if r.bytes > input.MaxTotalBytes && r.err == nil {
		r.err = fmt.Errorf("%s: the files are larger than the limit of %d MiB; name a smaller folder", r.shown(r.dir), input.MaxTotalBytes>>20)
	}
	r.files[path] = f
	return f
}

func (f *file) parse() ([]input.Object, *input.Error) {
	if f.parsed || f.problem != nil {
		return f.objects, cmp.Or(f.problem, f.invalid)
	}
	f.parsedBytes += len(f.text)
	if f.parsedBytes > maxParsedBytes && f.err == nil {
		f.err = fmt.Errorf("the files for kustomize, Flux and Argo CD are larger than the limit of %d MiB; name a smaller folder",
			maxParsedBytes>>20)
	}
	f.parsed = true
	if f.err != nil {
		f.invalid = input.AsError(f.err)
		return nil, f.invalid
	}
	for d, err := range input.Documents(f.text) {
		if err != nil {
			f.objects, f.invalid = nil, input.AsError(err)
			break
		}
		f.objects, f.warnings = append(f.objects, d.Objects...), append(f.warnings, d.Warnings...)
	}
	return f.objects, f.invalid
}

func (f *file) mentions(words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return bytes.Contains(f.text, []byte(word)) })
}

// content returns a digest of a file or a folder, or "" if it is not at hand.
func (r *reader) content(path string) string {
	path = realPath(path)
	if !r.mayRead(path) {
		return ""
	}
	if !isDir(path) {
		return digest(string(r.read(path).text))
	}
	var parts []string
	for _, name := range filesBelow(path) {
		if !isProse(name) {
			parts = append(parts, relative(path, name), r.content(name))
		}
	}
	return digest(parts...)
}

// within reports whether a path is a folder, or below it.
func within(dir, path string) bool {
	return dir == path || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

func relative(dir, path string) string {
	if rel, err := filepath.Rel(dir, path); err == nil {
		return rel
	}
	return path
}

// upwards returns a folder and all above it, the nearest first.
func upwards(dir string) []string {
	if parent := filepath.Dir(dir); parent != dir {
		return append([]string{dir}, upwards(parent)...)
	}
	return []string{dir}
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}

func isLink(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode().Type() == os.ModeSymlink
}

// realPath returns one name for all paths to a file.
func realPath(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(realPath(parent), filepath.Base(path))
	}
	return path
}
