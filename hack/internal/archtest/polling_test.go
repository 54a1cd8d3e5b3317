package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

const (
	// olderPollers lists the files of 1d09b2af that poll with loops of their own. No file may be added to it.
	olderPollers = "testdata/older_pollers.txt"
	// notWaiting begins a comment on the line before a loop that only looks like polling. The reason follows.
	notWaiting = "//testwait:other "
)

func TestTestsWaitWithOneHelper(t *testing.T) {
	t.Parallel()
	list, err := os.ReadFile(olderPollers)
	if err != nil {
		t.Fatal(err)
	}
	root, older := os.DirFS("../../.."), strings.Fields(string(list))
	err = fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := name != "." && d.Name()[0] == '.'
		exempt := name == "internal/testkit/testwait" || d.Name() == "testdata" || d.Name() == "node_modules"
		switch {
		case d.IsDir() && (exempt || hidden):
			return fs.SkipDir
		case !isTestCode(name):
			return nil
		}
		source, err := fs.ReadFile(root, name)
		lines := pollingLoops(t, name, source)
		if i := slices.Index(older, name); i >= 0 && len(lines) > 0 {
			older = slices.Delete(older, i, i+1)
			return err
		}
		for _, line := range lines {
			t.Errorf("%s:%d: this loop polls; wait with internal/testkit/testwait, or write %sREASON on the line before", name, line, notWaiting)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range older {
		t.Errorf("%s is gone or no longer polls; remove it from hack/internal/archtest/%s", name, olderPollers)
	}
}

// isTestCode reports whether a file is a test, or a part of a test kit.
func isTestCode(name string) bool {
	inKit := strings.HasPrefix(name, "test/") || strings.Contains("/"+path.Dir(name), "/internal/test")
	return strings.HasSuffix(name, "_test.go") || (inKit && path.Ext(name) == ".go")
}

func TestPollingIsFound(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]bool{
		`for !ready() { time.Sleep(d) }`:                                                         true,
		`for !ready() { <-time.After(d) }`:                                                       true,
		`for !ready() { runtime.Gosched() }`:                                                     true,
		`for ; count() == 0; time.Sleep(d) {}`:                                                   true,
		`for i := 0; i < 9 && !ready(); i++ { time.Sleep(d) }`:                                   true,
		`for range 9 { if ready() { break }; time.Sleep(d) }`:                                    true,
		`for range timing.Every(ctx, d) { if err := try(); err == nil { return } }`:              true,
		`for range time.Tick(d) { if try() != nil { continue }; return }`:                        true,
		`for { if try() == nil { return }; select { case <-ctx.Done(): case <-tick.C: } }`:       true,
		`for timing.Sleep(ctx, d) { switch { case ready(): return } }`:                           true,
		`for time.Now().Before(end) { if ready() { return }; time.Sleep(d) }`:                    true,
		`go func() { for !ready() { time.Sleep(d) } }()`:                                         true,
		"\n" + notWaiting + "\nfor !ready() { time.Sleep(d) }":                                   true,
		"\n" + notWaiting + "the product does it\nfor !ready() { time.Sleep(d) }":                false,
		`for i := 0; i < n; i++ { send(); time.Sleep(d) }`:                                       false,
		`for ; ctx.Err() == nil; time.Sleep(d) { send() }`:                                       false,
		`for range timing.Every(ctx, d) { if err := send(); err != nil { return } }`:             false,
		`for { select { case <-end: return; case <-time.After(d): }; send() }`:                   false,
		`for { select { case e := <-c: if e.Last { return }; case <-time.After(d): t.Fatal() }}`: false,
		`for _, c := range cases { if c.skip { return }; go func() { time.Sleep(d) }() }`:        false,
		`for scanner.Scan() { read() }`:                                                          false,
	} {
		if got := pollingLoops(t, "a.go", []byte("package a\nfunc f() {"+body+"}")); (len(got) > 0) != want {
			t.Errorf("%s: found loops in the lines %v", body, got)
		}
	}
}

// pollingLoops returns the lines of the loops that pause, and that end when a condition holds. A loop that sends at a
// pace ends only with its count, its time, its context or an error. It has no types, and goes by names.
func pollingLoops(t *testing.T, name string, source []byte) (lines []int) {
	t.Helper()
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Split(string(source), "\n")
	for n := range ast.Preorder(file) {
		var waits bool
		switch loop := n.(type) {
		case *ast.ForStmt:
			waits = !isBound(loop.Cond, loop.Post) || leavesOnSuccess(loop.Body)
		case *ast.RangeStmt:
			waits = leavesOnSuccess(loop.Body)
		}
		if !waits || !pauses(n) {
			continue
		}
		if line := fset.Position(n.Pos()).Line; !strings.HasPrefix(strings.TrimSpace(text[line-2]), notWaiting) {
			lines = append(lines, line)
		}
	}
	return lines
}

// pauses reports whether each round of a loop may sleep, or wait for a timer. A timer that ends the loop is no pause.
func pauses(loop ast.Node) (found bool) {
	ast.Inspect(loop, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			return false
		case *ast.CommClause:
			return !endsWithExit(n.Body)
		case *ast.CallExpr:
			f, _ := n.Fun.(*ast.SelectorExpr)
			startsTimer := f != nil && isNamed(f.X, "time", "timing") && isNamed(f, "After", "Tick", "Every")
			found = found || isNamed(n.Fun, "Sleep", "sleep", "Gosched") || startsTimer
		case *ast.SelectorExpr:
			found = found || n.Sel.Name == "C"
		}
		return true
	})
	return found
}

// endsWithExit reports whether the last statement leaves the function or ends the test.
func endsWithExit(list []ast.Stmt) bool {
	if len(list) == 0 {
		return false
	}
	if s, ok := list[len(list)-1].(*ast.ExprStmt); ok {
		call, ok := s.X.(*ast.CallExpr)
		return ok && isNamed(call.Fun, "Fatal", "Fatalf", "panic")
	}
	_, ok := list[len(list)-1].(*ast.ReturnStmt)
	return ok
}

// isBound reports whether the condition of a loop asks only for its counter, the time or a context.
func isBound(condition ast.Expr, post ast.Stmt) bool {
	switch e := condition.(type) {
	case nil:
		return true
	case *ast.UnaryExpr:
		return isBound(e.X, post)
	case *ast.CallExpr:
		return isNamed(e.Fun, "Err", "Before", "After", "Since", "Until", "Sleep", "Loop")
	case *ast.BinaryExpr:
		if e.Op == token.LAND || e.Op == token.LOR {
			return isBound(e.X, post) && isBound(e.Y, post)
		}
		counter, ok := post.(*ast.IncDecStmt)
		return (ok && isNamed(e.X, nameOf(counter.X))) || isBound(e.X, post)
	}
	return false
}

// leavesOnSuccess reports whether the body of a loop has a break or a return that neither an error nor a channel causes.
func leavesOnSuccess(body *ast.BlockStmt) (found bool) {
	var visit func(n ast.Node, breaks bool)
	visit = func(from ast.Node, breaks bool) {
		ast.Inspect(from, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncLit:
				return false
			case *ast.IfStmt:
				if !isFailure(n.Cond) {
					visit(n.Body, breaks)
				}
				if n.Else != nil {
					visit(n.Else, breaks)
				}
				return false
			case *ast.CommClause:
				for _, s := range n.Body {
					if _, direct := s.(*ast.ReturnStmt); !direct {
						visit(s, false)
					}
				}
				return false
			case *ast.ForStmt, *ast.RangeStmt, *ast.CaseClause:
				if n != from {
					visit(n, false)
					return false
				}
			case *ast.BranchStmt:
				leavesLoop := n.Tok == token.BREAK && (breaks || n.Label != nil)
				found = found || leavesLoop
			case *ast.ReturnStmt:
				found = true
			}
			return true
		})
	}
	visit(body, true)
	return found
}

// isFailure reports whether a condition is like `err != nil`, or says that a context has ended.
func isFailure(condition ast.Expr) bool {
	if e, ok := condition.(*ast.BinaryExpr); ok && e.Op == token.NEQ && isNamed(e.Y, "nil") {
		call, ok := e.X.(*ast.CallExpr)
		return isNamed(e.X, "err") || (ok && isNamed(call.Fun, "Err"))
	}
	return isBound(condition, nil)
}
