package promise

import (
	"go/doc/comment"
	"go/parser"
	"go/token"
	"strings"
	"testing"
)

// `go doc` prints the comment of a package, but not its Example functions. So the comment quotes one of them.
func TestEachPackageForProgramsQuotesItsExample(t *testing.T) {
	for _, folder := range packagesForPrograms(t, repository) {
		example := read(t, repository, folder, "example_test.go")
		quoted := lastCodeBlock(t, folder)
		if quoted == "" {
			t.Errorf("%s: the package comment has no example", folder)
		}
		for line := range strings.Lines(quoted) {
			if !strings.Contains(example, strings.TrimSpace(line)) {
				t.Errorf("%s: the package comment has a line that example_test.go lacks: %s", folder, line)
			}
		}
	}
}

// lastCodeBlock returns the last block of code in the comment of a package, or "".
func lastCodeBlock(t *testing.T, folder string) (code string) {
	for _, path := range glob(t, repository, folder, "*.go") {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.PackageClauseOnly|parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range new(comment.Parser).Parse(file.Doc.Text()).Content {
			if c, ok := block.(*comment.Code); ok {
				code = c.Text
			}
		}
	}
	return code
}
