package gitops

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// workTree is a folder that a test changes.
type workTree struct {
	*testing.T
	dir string
}

func (w workTree) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w workTree) path(name string) string { return filepath.Join(w.dir, name) }

func (w workTree) write(name, text string) {
	w.must(os.MkdirAll(filepath.Dir(w.path(name)), 0o750))
	w.must(os.WriteFile(w.path(name), []byte(text), 0o600))
}

func (w workTree) git(args ...string) {
	w.Helper()
	out, err := exec.CommandContext(w.Context(), "git", append([]string{"-C", w.dir}, args...)...).CombinedOutput()
	if err != nil {
		w.Fatalf("git %s: %v: %s", args, err, out)
	}
}

// addGitlink leaves what a clone has of a submodule that is not initialised, except for the file .gitmodules.
func (w workTree) addGitlink(name string) {
	w.git("update-index", "--add", "--cacheinfo", "160000,"+strings.Repeat("1", 40)+","+name)
	w.must(os.MkdirAll(w.path(name), 0o750))
}

func (w workTree) addSubmodule(name string) {
	w.addGitlink(name)
	w.git("config", "--file", ".gitmodules", "submodule.teams.path", name)
}

// checkOut returns a submodule that has its files.
func (w workTree) checkOut(name string) workTree {
	w.addSubmodule(name)
	sub := workTree{w.T, w.path(name)}
	sub.write("b.yaml", "kind: Namespace")
	sub.git("init", "-q", "--template=", "--separate-git-dir", filepath.Join(w.TempDir(), "git"))
	sub.git("add", ".")
	return sub
}

func TestPruneSeesWhatACheckoutLacks(t *testing.T) {
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	for name, c := range map[string]struct {
		change func(workTree)
		// The problem that is reported with a working git, with a failing one, and in a copy without .git.
		git, noGit, export string
	}{
		"whole":           {change: func(w workTree) { w.checkOut("cluster/a #b") }},
		"lacks elsewhere": {change: func(w workTree) { w.addSubmodule("cluster2/teams") }},
		"submodule":       {func(w workTree) { w.addSubmodule("cluster/teams") }, "teams: is a submodule", "teams: is a sub", "teams: is a sub"},
		"nested":          {func(w workTree) { w.checkOut("cluster/teams").addSubmodule("db") }, "db: is a sub", "db: is a sub", "db: is a sub"},
		"not listed":      {func(w workTree) { w.addGitlink("cluster/teams") }, "teams: is a submodule", "teams: is empty", ""},
		"folder is dropped": {func(w workTree) {
			w.addSubmodule("cluster/teams")
			w.must(os.Remove(w.path("cluster/teams")))
		}, "teams: is a submodule", "teams: is a submodule", "teams: is a submodule"},
		"failed update": {func(w workTree) {
			w.checkOut("cluster/teams").git("rm", "-qf", "b.yaml")
		}, "teams: is a submodule", "teams: is a submodule", "teams: is a submodule"},
		"behind a link": {func(w workTree) {
			w.addSubmodule("shared/teams")
			w.must(os.Symlink("../shared", w.path("cluster/link")))
			w.must(os.Symlink("../cluster", w.path("shared/back")))
		}, "teams: is a submodule", "teams: is a submodule", "teams: is a submodule"},
		"sparse": {func(w workTree) {
			w.write("cluster/teams/b.yaml", "kind: Namespace")
			w.git("add", ".")
			w.git("sparse-checkout", "set", "cluster/other")
		}, "b.yaml: the sparse checkout", "may be sparse", ""},
		"unreadable list": {func(w workTree) { w.write(".gitmodules/x", "") }, "", ".gitmodules", ".gitmodules"},
	} {
		t.Run(name, func(t *testing.T) {
			w := workTree{t, t.TempDir()}
			w.write("cluster/a.yaml", "kind: Namespace")
			w.git("init", "-q", "--template=")
			w.git("add", ".")
			c.change(w)
			check := func(when, want string) {
				t.Helper()
				got := strings.Join(unreadParts(t.Context(), w.path("cluster"), nil), "\n")
				if !strings.Contains(got, want) || (want == "" && got != "") {
					t.Errorf("%s: the problems are %q, want %q", when, got, want)
				}
			}
			check("with git", c.git)
			t.Setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
			check("in another user's clone", c.noGit)
			t.Setenv("PATH", "")
			check("without git", c.noGit)
			w.must(os.RemoveAll(w.path(".git")))
			check("without .git", c.export)
		})
	}
}
