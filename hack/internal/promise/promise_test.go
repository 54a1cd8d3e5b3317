// Package promise checks that the names in the manual of the last release still exist. `make check-api` also compares
// the protobuf files, and test/docs runs the Go programs of that manual.
package promise

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
)

const repository = "../../.."

var (
	firstCell    = regexp.MustCompile("^\\| ((?:`[^`]+`(?:, )?)+) \\|")
	firstWord    = regexp.MustCompile("`([^` ]+)[^`]*`")
	qualified    = regexp.MustCompile("`(\\w+\\.[A-Z]\\w*)")
	upgradeSteps = regexp.MustCompile(`(?s)\n## Unreleased\n+### Upgrade steps\n(.*?)\n#`)
)

// name is something that a program can use. where is the command of a flag, and else the page.
type name struct{ where, text string }

func TestARemovedNameHasAnUpgradeStep(t *testing.T) {
	release := t.TempDir()
	if err := testbin.ExtractCommit("", version.LastRelease(), release); err != nil {
		t.Fatal(err)
	}
	packages := packagesForPrograms(t, release)
	shown := referenceNames(t, release)
	maps.Copy(shown, shownGoNames(t, release, goNames(t, release, packages)))
	present := referenceNames(t, repository)
	maps.Copy(present, goNames(t, repository, packages))

	for _, sample := range []name{
		{"commands.md", "varve audit why"},
		{"varve policy apply", "-f"},
		{"agent-flags.md", "--state-dir"},
		{"metrics.md", "varve_build_info"},
		{"helm-values.md", "cluster.name"},
		{"Go", "api.ErrGap"},
		{"Go", "Client.NewAppender"},
	} {
		if !shown[sample] {
			t.Errorf("the test has not found %v in the manual of the release", sample)
		}
	}
	var steps string
	if m := upgradeSteps.FindStringSubmatch(read(t, repository, "CHANGELOG.md")); m != nil {
		steps = m[1]
	}
	for n := range shown {
		if !present[n] && !strings.Contains(steps, n.text+"`") {
			t.Errorf("%s (%s) is gone; keep it, or name it in CHANGELOG.md under \"Unreleased\", \"Upgrade steps\"", n.text, n.where)
		}
	}
}

// referenceNames returns the commands, flags, metrics and Helm values on the generated pages.
func referenceNames(t *testing.T, root string) map[name]bool {
	names := map[name]bool{}
	for _, page := range []string{"commands.md", "agent-flags.md", "metrics.md", "helm-values.md"} {
		where := page
		for line := range strings.Lines(read(t, root, "docs/reference", page)) {
			if command, ok := strings.CutPrefix(strings.TrimSpace(line), "## varve"); ok {
				where = "varve" + command
				names[name{page, where}] = true
			}
			for _, word := range firstWord.FindAllStringSubmatch(firstCell.FindString(line), -1) {
				names[name{where, word[1]}] = true
			}
		}
	}
	return names
}

// packagesForPrograms returns the folders of the packages that a manual offers.
func packagesForPrograms(t *testing.T, root string) (folders []string) {
	_, section, _ := strings.Cut(read(t, root, "docs/reference/compatibility.md"), "\n## Packages for programs\n")
	section, _, _ = strings.Cut(section, "\n#")
	for line := range strings.Lines(section) {
		for _, word := range firstWord.FindAllStringSubmatch(firstCell.FindString(line), -1) {
			folders = append(folders, word[1])
		}
	}
	return folders
}

// goNames returns what some packages declare, as PACKAGE.Name and Type.Method.
func goNames(t *testing.T, root string, folders []string) map[name]bool {
	names := map[name]bool{}
	for _, folder := range folders {
		for _, path := range glob(t, root, folder, "*.go") {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for _, text := range declared(file) {
				names[name{"Go", text}] = true
			}
		}
	}
	return names
}

func declared(file *ast.File) (names []string) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			owner := file.Name.Name
			if node.Recv != nil {
				owner = strings.TrimPrefix(types.ExprString(node.Recv.List[0].Type), "*")
			}
			names = append(names, owner+"."+node.Name.Name)
			return false
		case *ast.TypeSpec:
			names = append(names, file.Name.Name+"."+node.Name.Name)
		case *ast.ValueSpec:
			for _, id := range node.Names {
				names = append(names, file.Name.Name+"."+id.Name)
			}
		}
		return true
	})
	return names
}

// shownGoNames returns those of some names that the pages of a manual mention.
func shownGoNames(t *testing.T, root string, declared map[name]bool) map[name]bool {
	shown := map[name]bool{}
	pages := slices.DeleteFunc(glob(t, root, "docs/*/*.md"), func(path string) bool { return strings.Contains(path, "/docs/adr/") })
	for _, page := range pages {
		for _, m := range qualified.FindAllStringSubmatch(read(t, page), -1) {
			if n := (name{"Go", m[1]}); declared[n] {
				shown[n] = true
			}
		}
	}
	return shown
}

func glob(t *testing.T, pattern ...string) []string {
	paths, err := filepath.Glob(filepath.Join(pattern...))
	if err != nil || len(paths) == 0 {
		t.Fatalf("%s: no files (%v)", filepath.Join(pattern...), err)
	}
	return paths
}

func read(t *testing.T, path ...string) string {
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
