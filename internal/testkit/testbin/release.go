package testbin

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/x/version"
)

// RollbackReleases returns the releases that can read all stored data while an upgrade from them is unfinished, the
// oldest first.
func RollbackReleases() []string {
	all := version.Releases()
	return all[slices.Index(all, "560ccace"):]
}

// ReleaseFile returns the text of a file of a release. The path begins at the root of the repository.
func ReleaseFile(t testing.TB, commit, path string) string {
	t.Helper()
	text, err := outputIn("", "git", "show", commit+":"+path)
	if err != nil {
		t.Fatalf("%v; tests need a clone with its history", err)
	}
	return text
}

// ReleasePath returns the path of the only file of a release whose path ends with a suffix. Releases differ in their layout.
func ReleasePath(commit, suffix string) (string, error) {
	files, err := outputIn("", "git", "ls-tree", "-r", "--name-only", "--full-tree", commit)
	if err != nil {
		return "", fmt.Errorf("%w; tests need a clone with its history", err)
	}
	found := slices.DeleteFunc(strings.Split(files, "\n"), func(file string) bool { return !strings.HasSuffix("/"+file, "/"+suffix) })
	if len(found) != 1 {
		return "", fmt.Errorf("release %s has %d files %s, want 1", commit, len(found), suffix)
	}
	return found[0], nil
}

// Release is like [BuildRelease], and ends the test after an error.
func Release(t testing.TB, commit string) string {
	t.Helper()
	binary, err := BuildRelease(commit)
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

// BuildRelease returns the path of the binary of a commit. Its version is the commit. The first call builds it from
// the repository of the working directory, and keeps it in the user's cache directory. Processes that call
// BuildRelease at the same time wait for one build.
func BuildRelease(commit string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("release %s: %w", commit, err)
	}
	dir := filepath.Join(cache, "varve", "releases", commit+"-"+runtime.Version()+"-"+runtime.GOARCH)
	binary := filepath.Join(dir, "varve")
	if err := buildOnce(commit, binary); err != nil {
		return "", fmt.Errorf("release %s: %w", commit, err)
	}
	return binary, nil
}

// buildOnce builds a commit unless the binary exists. The binary appears only when it is complete.
func buildOnce(commit, binary string) error {
	dir := filepath.Dir(binary)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	lock, err := awaitLock(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if _, err := os.Stat(binary); err == nil {
		return nil
	}
	source, err := os.MkdirTemp("", "varve-release-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(source) }()
	if err := ExtractCommit("", commit, source); err != nil {
		return err
	}
	versionFile, err := ReleasePath(commit, "version/version.go")
	if err != nil {
		return err
	}
	// With -trimpath, packages that have not changed since the release come from Go's build cache.
	ldflags := "-s -w -X " + module + "/" + filepath.Dir(versionFile) + ".version=" + commit
	_, err = outputIn(source, "go", "build", "-trimpath", "-buildvcs=false", "-ldflags", ldflags, "-o", binary+".new", "./cmd/varve")
	if err != nil {
		return err
	}
	return os.Rename(binary+".new", binary)
}

// ExtractCommit writes the files of a commit into dir. clone is a directory of the git repository; "" is the working
// directory.
func ExtractCommit(clone, commit, dir string) error {
	root, err := outputIn(clone, "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return fmt.Errorf("it is built from the history of the repository, so run this in a git clone of varve: %w", err)
	}
	if _, err := outputIn(root, "git", "cat-file", "-e", commit+"^{commit}"); err != nil {
		return fmt.Errorf("the clone %s does not have this commit; if it is shallow, run `git fetch --unshallow`: %w", root, err)
	}
	archive := filepath.Join(dir, "source.tar")
	if _, err := outputIn(root, "git", "archive", "-o", archive, commit); err != nil {
		return err
	}
	_, err = outputIn(dir, "tar", "-xf", archive)
	return err
}

// outputIn runs a command in a directory, and returns its standard output. An error has its standard error.
func outputIn(dir, name string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off")
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(out)), nil
}
