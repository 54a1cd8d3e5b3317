package gitops

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const notCheckedOut = "is a submodule that is not checked out; run `git submodule update --init --recursive`"

// checkCheckout finds the submodules that are not initialised, and the manifests that a sparse checkout lacks. It asks
// git, and reads git's files if that gives no answer. resolved is the [folderRealPath] of dir.
func (s *search) checkCheckout(ctx context.Context, dir, resolved string) {
	top := topOf(resolved)
	if top == "" {
		s.checkGitmodules(dir, resolved, top)
		return
	}
	index, err := git(ctx, dir, "ls-files", "-z", "--stage", "-t")
	if err == nil && index != "" {
		s.checkIndex(dir, index)
		return
	}
	s.checkGitmodules(dir, resolved, top) // git also knows nothing of an archive that was unpacked in a working tree
	if err != nil {
		s.checkWithoutIndex(dir, top, err)
	}
}

func (s *search) checkIndex(dir, index string) {
	for entry := range strings.SplitSeq(index, "\x00") {
		head, name, _ := strings.Cut(entry, "\t") // "TAG MODE ID STAGE"
		path := filepath.Join(dir, name)
		switch {
		case strings.HasPrefix(head, "S ") && folderIsManifest(name) && !exists(path):
			s.add(path, "the sparse checkout lacks it; check out the whole folder")
		case strings.Contains(head, " 160000 ") && !hasFiles(path):
			s.add(path, notCheckedOut)
		}
	}
}

// submodulePath matches the line of .gitmodules that has a path. git quotes a path with # or ; in it.
var submodulePath = regexp.MustCompile(`(?im)^\s*(?:\[.*\]\s*)?path\s*=[ \t]*(?:"(.*)"|([^#;\r\n]*))`)

// checkGitmodules checks the submodules that the files .gitmodules name, from a folder up to top.
func (s *search) checkGitmodules(dir, resolved, top string) {
	for above := resolved; ; above = filepath.Dir(above) {
		text, err := os.ReadFile(filepath.Join(above, ".gitmodules"))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.add(dir, fmt.Sprintf("its submodules are unknown: %v; repair or remove that file", err))
		}
		for _, match := range submodulePath.FindAllStringSubmatch(string(text), -1) {
			path := filepath.Join(above, match[1]+strings.TrimSpace(match[2]))
			below, inside := strings.CutPrefix(path+"/", strings.TrimSuffix(resolved, "/")+"/")
			if inside && !hasFiles(path) {
				s.add(filepath.Join(dir, below), notCheckedOut+", or remove it from .gitmodules")
			}
		}
		if above == top || above == filepath.Dir(above) {
			return
		}
	}
}

// checkWithoutIndex refuses what only git could tell from a whole checkout. cause is git's error.
func (s *search) checkWithoutIndex(dir, top string, cause error) {
	remedy := fmt.Sprintf("install git, and for another user's clone run `git config --global --add safe.directory %s` (git: %v)", top, cause)
	if mayBeSparse(top) {
		s.add(dir, "the checkout may be sparse, and git cannot tell; "+remedy)
	}
	// git checks out an empty folder only for a submodule, which .gitmodules need not name.
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error { // walk reports the errors
		path := filepath.Join(dir, name)
		switch {
		case err != nil || !entry.IsDir():
		case name != "." && strings.HasPrefix(entry.Name(), "."):
			return fs.SkipDir
		case !hasFiles(path) && !s.has(path):
			s.add(path, "is empty, and may be a submodule that is not checked out; remove it, or "+remedy)
		}
		return nil
	})
}

// has reports whether a path has a problem already.
func (s *search) has(path string) bool {
	return slices.ContainsFunc(s.problems, func(problem string) bool { return strings.HasPrefix(problem, path+": ") })
}

// mayBeSparse is false if a working tree surely has no patterns for a sparse checkout. See gitrepository-layout(5).
func mayBeSparse(top string) bool {
	gitDir := filepath.Join(top, ".git")
	if text, err := os.ReadFile(gitDir); err == nil { // else it is a folder, or has no HEAD
		gitDir = strings.TrimSpace(strings.TrimPrefix(string(text), "gitdir:"))
		if !filepath.IsAbs(gitDir) {
			gitDir = filepath.Join(top, gitDir)
		}
	}
	_, err := os.Stat(filepath.Join(gitDir, "info", "sparse-checkout"))
	return !errors.Is(err, fs.ErrNotExist) || !exists(filepath.Join(gitDir, "HEAD"))
}

// hasFiles reports whether a folder can be read, and has more than .git.
func hasFiles(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != ".git" })
}
