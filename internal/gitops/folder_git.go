package gitops

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
)

// git runs a command that only reads. It starts no file system monitor that the repository names.
func git(ctx context.Context, dir string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "git",
		append([]string{"-C", dir, "-c", "core.fsmonitor=false", "--no-optional-locks"}, args...)...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(exit.Stderr) > 0 {
		first, _, _ := bytes.Cut(exit.Stderr, []byte("\n"))
		err = errors.New(string(first))
	}
	return string(out), err
}

// topOf returns the top of the working tree that has a folder, or "". dir is a [folderRealPath]. It needs no git.
func topOf(dir string) string {
	for ; ; dir = filepath.Dir(dir) {
		if _, err := os.Lstat(filepath.Join(dir, ".git")); !errors.Is(err, fs.ErrNotExist) {
			return dir
		}
		if dir == filepath.Dir(dir) {
			return ""
		}
	}
}

// NameCommit puts the commit that the files are from into the request. Outside git it does nothing.
func (f *Folder) NameCommit(ctx context.Context) error {
	var commit string
	var uncommitted bool
	for _, path := range f.paths {
		own, differs, err := f.commitOf(ctx, path)
		switch {
		case err != nil:
			return fmt.Errorf("%s: git: %w", path, err)
		case own != "" && commit != "" && own != commit:
			return errors.New("the files are from different repositories")
		case own != "":
			commit = own
		}
		uncommitted = uncommitted || differs || own == ""
	}
	f.Request.Commit = commit
	f.Request.Uncommitted = uncommitted && commit != ""
	return nil
}

// commitOf returns HEAD, and whether the manifests of an argument differ from it.
func (f *Folder) commitOf(ctx context.Context, path string) (commit string, differs bool, _ error) {
	info, err := os.Stat(path)
	isFileOrFolder := err == nil && (info.IsDir() || info.Mode().IsRegular())
	if path == input.StdinPath || !isFileOrFolder {
		return "", false, nil //nolint:nilerr // a pipe is from no commit, and its path may be gone
	}
	dir, specs := filepath.Dir(path), []string{":(literal)" + filepath.Base(path)}
	if info.IsDir() {
		dir = path
		specs = append([]string{":(glob)**/*.yaml", ":(glob)**/*.yml", ":(glob)**/*.json"}, f.otherInputs(dir)...)
	}
	if resolved, err := folderRealPath(dir); err != nil || topOf(resolved) == "" {
		return "", false, err
	}
	head, err := git(ctx, dir, "rev-parse", "--verify", "HEAD")
	if err != nil {
		return "", false, err
	}
	status, err := git(ctx, dir, append([]string{"status", "--porcelain", "--untracked-files=all", "--ignored", "--"}, specs...)...)
	return strings.TrimSpace(head), status != "", err
}

// otherInputs returns the pathspecs of the files that a folder uses besides its manifests, such as bases of kustomize.
func (f *Folder) otherInputs(dir string) (specs []string) {
	for _, used := range f.used {
		if len(f.paths) > 1 || (filepath.IsLocal(used) && folderIsManifest(used)) {
			continue
		}
		if info, err := os.Stat(filepath.Join(dir, used)); err == nil && info.Mode().IsRegular() {
			specs = append(specs, ":(literal)"+used)
		}
	}
	return specs
}
