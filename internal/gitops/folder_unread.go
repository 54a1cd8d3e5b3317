package gitops

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
)

func folderIsManifest(path string) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(path))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// folderRealPath returns an absolute path without links.
func folderRealPath(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// unreadParts returns the parts of a folder that look as if they had no manifests, because these are out of reach.
// A prune would delete their objects. inputs has the files that Flux or Argo CD use, such as the values of a chart.
func unreadParts(ctx context.Context, dir string, inputs map[string]bool) []string {
	s := search{inputs: inputs, seen: map[string]bool{}}
	info, err := os.Stat(dir)
	switch {
	case err != nil: // standard input; reading the files has reported any other path
	case info.IsDir():
		s.walk(ctx, dir, ".")
	case info.Mode().IsRegular() && !namesItsFiles(filepath.Dir(dir)):
		s.add(dir, whyNoManifest(dir))
	}
	return s.problems
}

// search looks for the unread parts of one folder.
type search struct {
	inputs   map[string]bool
	seen     map[string]bool // the real paths of the folders at which a walk has begun
	problems []string
}

func (s *search) add(path, why string) {
	if problem := path + ": " + why; why != "" && !slices.Contains(s.problems, problem) {
		s.problems = append(s.problems, problem)
	}
}

// walk searches a folder, and those to which it has links. prefix is its name in s.inputs.
func (s *search) walk(ctx context.Context, dir, prefix string) {
	resolved, err := folderRealPath(dir)
	if err != nil {
		s.add(dir, err.Error())
		return
	}
	if s.seen[resolved] {
		return
	}
	s.seen[resolved] = true
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error { // it returns no error of its own
		path := filepath.Join(dir, name)
		hidden := err == nil && name != "." && strings.HasPrefix(entry.Name(), ".")
		switch {
		case err != nil:
			s.add(path, err.Error())
		case entry.IsDir() && hidden:
			return fs.SkipDir
		case entry.IsDir():
			if name == "." || exists(filepath.Join(path, ".git")) || exists(filepath.Join(path, ".gitmodules")) {
				s.checkCheckout(ctx, path, filepath.Join(resolved, name))
			}
			if namesItsFiles(path) {
				return fs.SkipDir
			}
		case !hidden && exists(path+"/."): // a link to a folder
			s.walk(ctx, path, filepath.Join(prefix, name))
		case s.inputs[filepath.Join(prefix, name)] && strings.Contains(entry.Name(), "values"):
		case exists(path) && folderIsManifest(name) && !hidden:
			s.add(path, whyNoManifest(path))
		default:
			s.add(path, whyUnread(path))
		}
		return nil
	})
}

// namesItsFiles reports whether kustomize or Helm reads a folder. These fail if they lack a file.
func namesItsFiles(dir string) bool {
	return slices.ContainsFunc([]string{"kustomization.yaml", "kustomization.yml", "Kustomization", "Chart.yaml"}, func(name string) bool {
		return exists(filepath.Join(dir, name))
	})
}

func whyUnread(path string) string {
	suffix := filepath.Ext(path)
	plain := strings.TrimSuffix(path, suffix)
	switch {
	case !exists(path):
		return "is a link that leads nowhere; repair or remove it"
	case !folderIsManifest(path) && folderIsManifest(strings.ToLower(path)):
		return "is not read; write its suffix in lower case"
	case slices.Contains([]string{".age", ".gpg", ".enc"}, suffix) && folderIsManifest(plain) && !exists(plain):
		return "is encrypted; decrypt it to " + filepath.Base(plain)
	}
	return ""
}

var kindField = regexp.MustCompile(`\bkind["']?\s*:`)

// whyNoManifest notices what a failed download or rendering leaves behind. A file with only comments is no such file.
func whyNoManifest(path string) string {
	text, err := input.ReadFile(path)
	switch {
	case err != nil, kindField.Match(text): // reading the folder reports an error
		return ""
	case len(bytes.TrimSpace(text)) == 0:
		return "is empty, and --prune would delete what it had; remove it, or write a comment into it"
	}
	if root, _, _ := input.Settings(text); root != nil { // the agent reports a syntax error, with its line
		return "has no object, and --prune would delete what it had; repair it, or keep it outside the folder"
	}
	return ""
}
