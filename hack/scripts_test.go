// Package hack tests the scripts that the Makefile calls.
package hack

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// repository is a git repository with a Go module.
type repository struct {
	t   *testing.T
	dir string
}

func newRepository(t *testing.T) *repository {
	r := &repository{t, t.TempDir()}
	r.write("go.mod", "module example\n\ngo 1.27\n")
	r.must("git init -q")
	return r
}

func (r *repository) write(name, text string) {
	r.t.Helper()
	path := filepath.Join(r.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		r.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		r.t.Fatal(err)
	}
}

// run runs a line of the shell in the repository. $HACK is the folder with the scripts.
func (r *repository) run(line string) (string, error) {
	r.t.Helper()
	hack, err := os.Getwd()
	if err != nil {
		r.t.Fatal(err)
	}
	cmd := exec.CommandContext(r.t.Context(), "bash", "-c", line)
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(), "HACK="+hack, "GIT_CONFIG_GLOBAL=/dev/null")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (r *repository) must(line string) string {
	r.t.Helper()
	out, err := r.run(line)
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return out
}

const commit = "git add -A && git -c user.name=test -c user.email=test@example.com commit -qm test"

// The linter gets the files that were added, committed or not, and none that were moved or changed.
func TestLintChoosesNewFiles(t *testing.T) {
	r := newRepository(t)
	r.write("linter", "#!/bin/sh\ngrep '^+++' \"$5\"; shift 6; echo \"in $PWD: $*\"; exit ${FINDINGS:-0}\n")
	r.write("old/changed.go", "package old\n")
	r.write("old/moved.go", "package old\n\n"+strings.Repeat("// A comment.\n", 20))
	r.write("old/rewritten.go", "package old\n\n"+strings.Repeat("// The first text.\n", 20))
	r.write("bench/go.mod", "module bench\n")
	r.must(commit + " && git tag release")
	r.write("old/changed.go", "package old\n\nvar x int\n")
	r.write("committed/a_test.go", "package committed\n")
	r.write("committed/testdata/b.go", "package fixture\n")
	r.write("old/rewritten.go", "package old\n\n"+strings.Repeat("var _ = 1\n", 20))
	r.must(commit + " && mkdir elsewhere && mv old/rewritten.go elsewhere")
	r.must(commit + " && mv old/moved.go elsewhere")
	r.write("bench/c.go", "package bench\n")

	cache := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", cache)
	t.Setenv("GO", "true") // downloads nothing
	tree := cache + "/varve/lint/tree"
	r.must("mkdir -p " + tree + " && touch " + tree + "/of_another_checkout.go")
	out := r.must("$HACK/lint.sh release $PWD/linter")
	r.must("diff -r -x .git . " + tree)
	for _, want := range []string{
		"lint: 2 Go files", "+++ b/committed/a_test.go\n", "in " + tree + ": " + tree + "/committed\n",
		"+++ b/c.go\nin " + tree + "/bench: " + tree + "/bench\n",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("want %q in:\n%s", want, out)
		}
	}
	if staged := r.must("git diff --cached --name-only; git ls-files bench/c.go"); staged != "" {
		t.Errorf("the index has changed: %s", staged)
	}
	if out, err := r.run("FINDINGS=1 $HACK/lint.sh release $PWD/linter"); err == nil {
		t.Errorf("findings do not fail:\n%s", out)
	}
	if out, err := r.run("$HACK/lint.sh 0123abcd $PWD/linter"); err == nil || !strings.Contains(out, "git fetch --unshallow") {
		t.Errorf("a missing commit: %v\n%s", err, out)
	}
}

func TestVetCompilesEveryTag(t *testing.T) {
	r := newRepository(t)
	r.write("a/a.go", "package a\n")
	r.write("b/b.go", "package b\n")
	r.write("b/b_test.go", "//go:build elsewhere\n\npackage b\n")
	r.must("$HACK/vet.sh ./...")
	r.write("b/b_test.go", "//go:build elsewhere\n\npackage b\n\nvar _ = missing\n")
	if out, err := r.run("$HACK/vet.sh ./..."); err == nil || !strings.Contains(out, "undefined: missing") {
		t.Errorf("a test that does not compile: %v\n%s", err, out)
	}
}

func TestRaceChoosesConcurrentCode(t *testing.T) {
	r := newRepository(t)
	const starts = "package a\n\nfunc f() {\n\tgo f()\n}\n"
	for dir, source := range map[string]string{
		"starts":      starts,
		"locks":       "package a\n\nimport \"sync\"\n\nvar mu sync.Mutex\n",
		"pure":        "package a\n\n// Requests\n// go on.\n",
		"test/binary": starts,
	} {
		r.write(dir+"/a.go", source)
		r.write(dir+"/a_test.go", "package a\n")
	}
	r.write("untested/a.go", starts)
	if got, want := r.must("$HACK/race-packages.sh ./..."), "example/locks\nexample/starts\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if out, err := r.run("$HACK/race-packages.sh ./pure"); err == nil {
		t.Errorf("no package, and no error: %s", out)
	}
}
