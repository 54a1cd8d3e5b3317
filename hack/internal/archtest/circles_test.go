package archtest

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Go refuses import circles by itself. C and TypeScript allow them, and then the order of the files matters.
func TestFilesFormNoCircle(t *testing.T) {
	t.Parallel()
	files := checkoutFiles(t)
	for _, language := range []struct {
		root    string // an import is relative to its file, or to this folder
		sources string
		imports string
	}{
		{"internal/ui/src", `^internal/ui/src/.*\.tsx?$`, `(?:from|import)[ (]"(\.[^"]+)"`},
		{"bpf/include", `^bpf/.*\.h$`, `(?m)^#\s*include "([^"]+)"`},
	} {
		sources, imports := regexp.MustCompile(language.sources), regexp.MustCompile(language.imports)
		graph := map[string][]string{}
		for _, name := range files {
			if !sources.MatchString(name) {
				continue
			}
			text, err := fs.ReadFile(checkout, name)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range imports.FindAllStringSubmatch(string(text), -1) {
				near := path.Join(path.Dir(name), match[1])
				choices := []string{near, near + ".ts", near + ".tsx", path.Join(language.root, match[1])}
				i := slices.IndexFunc(choices, func(file string) bool { return slices.Contains(files, file) })
				if i < 0 {
					t.Fatalf("%s: imports %s, which does not exist", name, match[1])
				}
				graph[name] = append(graph[name], choices[i])
			}
		}
		if len(graph) == 0 {
			t.Errorf("%s: no import was found, so the test proves nothing", language.root)
		}
		if circle := findCircle(graph); circle != nil {
			t.Errorf("%s: move what these files share into another file", strings.Join(circle, " -> "))
		}
	}
}
