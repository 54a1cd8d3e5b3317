package folder

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/input"
)

func isManifest(path string) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(path))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// unreadParts returns the parts of a folder that look as if they had no manifests, because these are out of reach.
// A prune would delete their objects. inputs has the files that Flux or Argo CD use, such as the values of a chart.
func unreadParts(ctx context.Context, dir string, inputs map[string]bool) (problems []string) {
	add := func(path, why string) {
		if why != "" {
			problems = append(problems, path+": "+why)
		}
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		if err == nil && info.Mode().IsRegular() && !namesItsFiles(filepath.Dir(dir)) {
			add(dir, whyNoManifest(dir))
		}
		return problems
	}
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error { // it returns no error of its own
		path := filepath.Join(dir, name)
		hidden := err == nil && name != "." && strings.HasPrefix(entry.Name(), ".")
		switch {
		case err != nil:
			add(path, err.Error())
		case entry.IsDir() && (hidden || namesItsFiles(path)):
			return fs.SkipDir
		case entry.IsDir(), inputs[name] && strings.Contains(entry.Name(), "values"):
		case exists(path) && isManifest(name) && !strings.HasPrefix(entry.Name(), "."):
			add(path, whyNoManifest(path))
		default:
			add(path, whyUnread(path))
		}
		return nil
	})
	return append(problems, notCheckedOut(ctx, dir)...)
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
	case !isManifest(path) && isManifest(strings.ToLower(path)):
		return "is not read; write its suffix in lower case"
	case slices.Contains([]string{".age", ".gpg", ".enc"}, suffix) && isManifest(plain) && !exists(plain):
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

// notCheckedOut names the submodules that are not initialised, and the manifests that a sparse checkout lacks.
func notCheckedOut(ctx context.Context, dir string) (problems []string) {
	if !inRepository(dir) {
		return nil
	}
	index, _ := git(ctx, dir, "ls-files", "-z", "--stage", "-t") // `varve apply` warns if git fails
	for entry := range strings.SplitSeq(index, "\x00") {
		head, name, _ := strings.Cut(entry, "\t") // "TAG MODE ID STAGE"
		path := filepath.Join(dir, name)
		switch {
		case strings.HasPrefix(head, "S ") && isManifest(name) && !exists(path):
			problems = append(problems, path+": the sparse checkout lacks it; check out the whole folder")
		case strings.Contains(head, " 160000 ") && !exists(filepath.Join(path, ".git")):
			problems = append(problems, path+": is a submodule that is not checked out; run `git submodule update --init`")
		}
	}
	return problems
}
