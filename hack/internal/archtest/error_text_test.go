package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// textReaders are the only functions that may look into the text of an error, a rejection or a warning, each with
// the reason. All others use errors.Is, errors.As, log.Rejection or policy.Code.
var textReaders = map[string]string{
	// Libraries that offer only a text.
	"bpf.explain":                  "cilium/ebpf has one error for every missing feature",
	"cluster/mesh.problem":         "crypto/tls has no type for the alerts that it receives",
	"internal/x/input.syntaxError": "the YAML library has the line only in its text",
	"internal/migrate.refusal":     "the JSON Schema library nests causes in its text",
	"internal/x/pbjson.Unmarshal":  "protobuf has the place only in its text",
	// Messages that are part of the protocol, because agents of releases send nothing else.
	"api.isStopping":             "socket.Stopping is the whole message",
	"internal/cni/plugin.add":    "socket.Stopping is the whole message",
	"internal/cni/plugin.status": "the message of the check begins with socket.NoAddress",
	"cluster/member.failure":     "a reported problem begins with the name of its check",
	// The text is all that the log has.
	"internal/l2/placement.decide": "it does not append the reason for a missing owner twice",
	"internal/proxy.replyTo":       "the proxy's log has the error of a dial only as text",
	// These only reword an error for people. Nothing else depends on the text.
	"internal/gitops.tidy":                 "kustomize has the cause and the paths only in its text",
	"internal/kit/cli/exit.explainCall":    "it leaves out the code that connect puts before a message",
	"internal/kit/cli/cmdline.ValueError":  "it names a wrong value only once",
	"internal/migrate.byKind":              "it leaves out the separator before an empty remedy",
	"internal/policies/policycmd.showCase": "it indents the lines of a reason",
	"internal/status.showChecks":           "it leaves the commands of a check out of the table",
	"internal/status.showFailures":         "it prints the commands of a check, or else a remedy",
	"internal/status.warns":                "it chooses the messages for the summary",
	"internal/status.addWarnings":          "it says \"warning\" only once",
	"internal/doctor.Run":                  "it puts the error on one line",
	"internal/migrate.previewed":           "it puts the error on one line",
	"log/raftlog.DryRun":                   "it names the original directory, not its copy",
	"policy.trimErrInvalid":                "it leaves out the word \"invalid\"",
	"internal/restore.hideTempName":        "it leaves out the name of a temporary file",
}

func TestNobodySearchesErrorTexts(t *testing.T) {
	t.Parallel()
	root, unused := os.DirFS("../../.."), maps.Clone(textReaders)
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != "." && d.Name()[0] == '.'
		outsideProduct := name == "test" || name == "hack" || d.Name() == "testdata"
		switch {
		case d.IsDir() && (outsideProduct || hidden):
			return fs.SkipDir
		case path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.go"):
			return nil
		}
		source, err := fs.ReadFile(root, name)
		for _, function := range searchersIn(t, name, source) {
			key := path.Dir(name) + "." + function
			if delete(unused, key); textReaders[key] == "" {
				t.Errorf("%s: %s searches the text of an error; give the error a type or a code", name, function)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for key := range unused {
		t.Errorf("%s searches no text; remove it from textReaders", key)
	}
}

func TestSearchersAreFound(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]bool{
		`_ = strings.Contains(err.Error(), "x")`:                      true,
		`_ = strings.HasPrefix(strings.ToLower(c.Message()), "x")`:    true,
		`_ = known.MatchString(p.Path + ": " + p.Problem)`:            true,
		`text := err.Error(); _, _, _ = strings.Cut(text, "x")`:       true,
		`for _, p := range r.Problems { _ = strings.Index(p, ": ") }`: true,
		`_ = strings.HasPrefix(w.Text, "x")`:                          true,
		`_ = r.Reason == "x"`:                                         true,
		`_ = e.Message != socket.Stopping`:                            true,
		`switch err.Error() { case "x": }`:                            true,
		`_ = r.Reason == ""`:                                          false,
		`_ = err.Error() != last`:                                     false, // to log an error only once
		`_ = strings.Join(r.Problems, "; ")`:                          false,
		`_ = strings.Contains(name, "x")`:                             false,
	} {
		if got := searchersIn(t, "a.go", []byte("package a\nfunc f() {"+body+"}")); (len(got) > 0) != want {
			t.Errorf("%s: found %q", body, got)
		}
	}
}

var (
	// searches matches the functions of strings, bytes and regexp that look for something in a text.
	searches = regexp.MustCompile(
		`^(Contains|Has(Prefix|Suffix)|Cut|(Last)?Index|Split|Trim(Prefix|Suffix)|Replace|EqualFold|Match|Find(All)?String)`,
	)
	// textFields are the names of fields and methods that have a text for people.
	textFields = regexp.MustCompile(`^(Get)?(Error|Message|Reason|Problems?|Remedy|Refusal|Warnings)$`)
)

// searchersIn returns the functions of a file that search such a text, or compare it with a constant. It has no types:
// it goes by names, and follows local variables.
func searchersIn(t *testing.T, name string, source []byte) (functions []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range file.Decls {
		if f, ok := d.(*ast.FuncDecl); ok && slices.ContainsFunc(slices.Collect(ast.Preorder(f)), texts{}.searchedBy) {
			functions = append(functions, f.Name.Name)
		}
	}
	return functions
}

// texts has the local variables that hold a text for people.
type texts map[string]bool

// searchedBy must see the nodes of a function in their order.
func (x texts) searchedBy(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.AssignStmt:
		if v, ok := n.Lhs[0].(*ast.Ident); ok && x.has(n.Rhs[0]) {
			x[v.Name] = true
		}
	case *ast.RangeStmt:
		if v, ok := n.Value.(*ast.Ident); ok && x.has(n.X) {
			x[v.Name] = true
		}
	case *ast.CallExpr:
		f, ok := n.Fun.(*ast.SelectorExpr)
		isSearch := ok && searches.MatchString(f.Sel.Name) && !isNamed(f.X, "slices")
		return isSearch && slices.ContainsFunc(n.Args, x.has)
	case *ast.BinaryExpr:
		return (n.Op == token.EQL || n.Op == token.NEQ) && x.compares(n.X, n.Y)
	case *ast.SwitchStmt:
		return slices.ContainsFunc(n.Body.List, func(s ast.Stmt) bool {
			return slices.ContainsFunc(s.(*ast.CaseClause).List, func(e ast.Expr) bool { return x.compares(n.Tag, e) })
		})
	}
	return false
}

// compares reports whether a text is compared with a constant. Reasons and problems may also be enumerations, so for
// them only literals count.
func (x texts) compares(text, with ast.Expr) bool {
	if literal, ok := with.(*ast.BasicLit); ok {
		return literal.Kind == token.STRING && literal.Value != `""` && x.has(text)
	}
	if call, ok := text.(*ast.CallExpr); ok {
		text = call.Fun
	}
	return isNamed(text, "Error", "Message") && ast.IsExported(nameOf(with)) && !textFields.MatchString(nameOf(with))
}

// has reports whether an expression is a text for people, or is made from one.
func (x texts) has(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return x[e.Name]
	case *ast.SelectorExpr:
		return textFields.MatchString(e.Sel.Name) || (e.Sel.Name == "Text" && isNamed(e.X, "w", "warning"))
	case *ast.IndexExpr:
		return x.has(e.X)
	case *ast.BinaryExpr:
		return e.Op == token.ADD && (x.has(e.X) || x.has(e.Y))
	case *ast.CallExpr:
		f, ok := e.Fun.(*ast.SelectorExpr)
		returnsText := ok && len(e.Args) == 0 && x.has(f)
		transformsText := ok && isNamed(f.X, "strings") && slices.ContainsFunc(e.Args, x.has)
		return returnsText || transformsText
	}
	return false
}

func isNamed(e ast.Expr, names ...string) bool { return slices.Contains(names, nameOf(e)) }

// nameOf returns the last word of a name such as a.b.c, or "".
func nameOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
