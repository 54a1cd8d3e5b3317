package purity

import (
	"go/ast"
	"go/token"
	"go/types"
	"strings"
)

const remedy = "range over slices.Sorted(maps.Keys(%s)), or say on the line before why the order cannot reach the output: //purity:ordered REASON"

// rangeStmt reports a range over a map whose body may come to another end in another order.
func (c *inspector) rangeStmt(r *ast.RangeStmt) {
	over := c.mapOf(r.X)
	if over == nil {
		return
	}
	b := body{inspector: c, loop: r, writes: map[types.Object]*write{}}
	if id, ok := r.Key.(*ast.Ident); ok {
		b.key = c.pass.TypesInfo.Defs[id]
	}
	if r.Tok != token.ASSIGN && b.harmless(r.Body.List) && b.commute() {
		return
	}
	c.order(r.For, "map order may reach the output: "+remedy, types.ExprString(over))
}

// mapOf is the map through which a range over e goes in no order; nil: it has one.
func (c *inspector) mapOf(e ast.Expr) ast.Expr {
	if t := c.pass.TypesInfo.TypeOf(e); t != nil {
		if _, ok := t.Underlying().(*types.Map); ok {
			return e
		}
	}
	if call, ok := ast.Unparen(e).(*ast.CallExpr); ok && len(call.Args) == 1 && iterators[c.nameOf(call)] {
		return call.Args[0]
	}
	return nil
}

// iterators go through a map in no order, and consumers give them one, or need none.
var (
	iterators = map[string]bool{"maps.Keys": true, "maps.Values": true, "maps.All": true}
	consumers = map[string]bool{"slices.Sorted": true, "slices.SortedFunc": true, "slices.SortedStableFunc": true, "maps.Collect": true, "maps.Insert": true}
)

func (c *inspector) nameOf(call *ast.CallExpr) string {
	if fn := calleeOf(c.pass.TypesInfo, call); fn != nil {
		return fn.Origin().FullName()
	}
	return ""
}

// iterator reports a call of an iterator that no range and no consumer takes.
func (c *inspector) iterator(call *ast.CallExpr) {
	if !iterators[c.nameOf(call)] {
		return
	}
	switch by := c.parents[call].(type) {
	case *ast.RangeStmt:
		return
	case *ast.CallExpr:
		if consumers[c.nameOf(by)] {
			return
		}
	}
	c.order(call.Pos(), "%s gives map order: "+remedy, c.nameOf(call), types.ExprString(call.Args[0]))
}

// body is what one range over a map does.
type body struct {
	*inspector
	loop   *ast.RangeStmt
	key    types.Object
	writes map[types.Object]*write // to what outlives an iteration
	exit   string                  // with which result it is left early
	nested int                     // loops and switches inside, which a break leaves
}

// write is how a variable or field changes: in one way, which comes to the same end in any order.
type write struct {
	how      string // "element", "append", or an operator and its constant
	mentions int    // of the variable in its own writes
}

func (b *body) harmless(list []ast.Stmt) bool {
	for _, s := range list {
		if !b.statement(s) {
			return false
		}
	}
	return true
}

func (b *body) statement(s ast.Stmt) bool {
	switch s := s.(type) {
	case nil, *ast.DeclStmt, *ast.EmptyStmt:
		return true
	case *ast.BlockStmt:
		return b.harmless(s.List)
	case *ast.CaseClause:
		return b.harmless(s.Body)
	case *ast.IfStmt:
		return b.statement(s.Init) && b.statement(s.Body) && b.statement(s.Else)
	case *ast.SwitchStmt:
		b.nested++
		defer func() { b.nested-- }()
		return b.statement(s.Init) && b.statement(s.Body)
	case *ast.ForStmt:
		b.nested++
		defer func() { b.nested-- }()
		return b.statement(s.Init) && b.statement(s.Post) && b.statement(s.Body)
	case *ast.RangeStmt:
		b.nested++
		defer func() { b.nested-- }()
		return s.Tok != token.ASSIGN && b.statement(s.Body)
	case *ast.BranchStmt:
		if s.Tok == token.BREAK && b.nested == 0 {
			return b.leave("break")
		}
		return s.Label == nil && s.Tok != token.GOTO
	case *ast.ReturnStmt:
		var results []string
		for _, r := range s.Results {
			if !b.constant(r) {
				return false
			}
			results = append(results, types.ExprString(r))
		}
		return b.leave("return " + strings.Join(results, ", "))
	case *ast.IncDecStmt:
		return b.write(s.X, "+=", s)
	case *ast.ExprStmt:
		call, ok := s.X.(*ast.CallExpr)
		return ok && types.ExprString(call.Fun) == "delete" && b.hasKey(call.Args[1]) && b.write(call.Args[0], "element", s)
	case *ast.AssignStmt:
		return b.assign(s)
	}
	return false
}

func (b *body) leave(how string) bool {
	same := b.exit == "" || b.exit == how
	b.exit = how
	return same
}

// constant tells whether an expression is the same in each iteration.
func (b *body) constant(e ast.Expr) bool {
	same := true
	ast.Inspect(e, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok {
			obj := b.pass.TypesInfo.Uses[id]
			same = same && (obj == nil || !b.inside(obj))
		}
		return same
	})
	return same
}

// inside tells whether a variable belongs to one iteration.
func (b *body) inside(obj types.Object) bool {
	return b.loop.Pos() <= obj.Pos() && obj.Pos() < b.loop.End()
}

func (b *body) hasKey(e ast.Expr) bool { return b.key != nil && b.mentions(e, b.key) > 0 }

func (b *body) mentions(n ast.Node, obj types.Object) (count int) {
	ast.Inspect(n, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok && b.pass.TypesInfo.Uses[id] == obj {
			count++
		}
		return true
	})
	return count
}

func (b *body) assign(s *ast.AssignStmt) bool {
	if s.Tok == token.DEFINE {
		return true
	}
	for i, to := range s.Lhs {
		how := s.Tok.String()
		if index, ok := to.(*ast.IndexExpr); ok && b.hasKey(index.Index) && b.mapOf(index.X) != nil {
			to, how = index.X, "element"
		} else if s.Tok == token.ASSIGN && len(s.Lhs) == len(s.Rhs) {
			call, isCall := s.Rhs[i].(*ast.CallExpr)
			switch {
			case isCall && len(call.Args) > 0 && types.ExprString(call.Args[0]) == types.ExprString(to):
				how = types.ExprString(call.Fun) // append, max or min
			case b.constant(s.Rhs[i]):
				how = "= " + types.ExprString(s.Rhs[i])
			}
		}
		if !b.write(to, how, s) {
			return false
		}
	}
	return true
}

// commuting are the ways to write a variable of which the order does not matter, for numbers that are
// integers.
var commuting = map[string]bool{"+=": true, "-=": true, "*=": true, "|=": true, "&=": true, "&^=": true, "^=": true, "max": true, "min": true, "append": true, "element": true}

// write notes how something changes; false if that may depend on the order.
func (b *body) write(to ast.Expr, how string, by ast.Stmt) bool {
	var obj types.Object
	switch to := ast.Unparen(to).(type) {
	case *ast.Ident:
		if obj = b.pass.TypesInfo.Uses[to]; to.Name == "_" || obj != nil && b.inside(obj) && how != "element" {
			return obj != b.key || b.key == nil
		}
	case *ast.SelectorExpr:
		obj = b.pass.TypesInfo.Uses[to.Sel]
	case *ast.IndexExpr: // an element that is the same for several keys
		if b.mapOf(to.X) == nil || !strings.HasPrefix(how, "= ") {
			return false
		}
		return b.write(to.X, how, by)
	}
	if obj == nil || !commuting[how] && !strings.HasPrefix(how, "= ") {
		return false
	}
	if basic, ok := b.pass.TypesInfo.TypeOf(to).Underlying().(*types.Basic); ok && strings.HasSuffix(how, "=") && basic.Info()&types.IsInteger == 0 {
		return false
	}
	w := b.writes[obj]
	if w == nil {
		w = &write{how: how}
		b.writes[obj] = w
	}
	if how == "element" {
		w.mentions += b.elements(by, obj)
	} else {
		w.mentions += b.mentions(by, obj)
	}
	return w.how == how
}

// elements counts the mentions of a map that are of its element under the key.
func (b *body) elements(by ast.Stmt, of types.Object) (count int) {
	ast.Inspect(by, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.IndexExpr:
			if b.hasKey(n.Index) {
				count += b.mentions(n.X, of)
			}
		case *ast.CallExpr:
			if types.ExprString(n.Fun) == "delete" {
				count += b.mentions(n.Args[0], of)
			}
		}
		return true
	})
	return count
}

// commute tells whether nothing reads what other iterations write, and lists are sorted next.
func (b *body) commute() bool {
	for obj, w := range b.writes {
		if b.exit != "" && !strings.HasPrefix(w.how, "= ") || b.mentions(b.loop.Body, obj) > w.mentions || w.how == "append" && !b.sortedNext(obj) {
			return false
		}
	}
	return true
}

// sortedNext tells whether the first statement after the loop that has a list sorts it.
func (b *body) sortedNext(list types.Object) bool {
	for at := ast.Node(b.loop); ; at = b.parents[at] {
		block, ok := b.parents[at].(*ast.BlockStmt)
		if !ok {
			if b.parents[at] == nil {
				return false
			}
			continue
		}
		for _, next := range block.List {
			if next.Pos() < at.End() || b.mentions(next, list) == 0 {
				continue
			}
			sorts := false
			ast.Inspect(next, func(n ast.Node) bool {
				if call, ok := n.(*ast.CallExpr); ok && len(call.Args) > 0 && b.mentions(call.Args[0], list) > 0 {
					name := b.nameOf(call)
					sorts = sorts || strings.HasPrefix(name, "slices.Sort") || strings.HasPrefix(name, "sort.")
				}
				return true
			})
			return sorts
		}
		if _, outer := b.parents[block].(*ast.FuncDecl); outer {
			return false
		}
	}
}
