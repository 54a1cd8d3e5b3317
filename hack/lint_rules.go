//go:build ignore

// Package gorules has the rules that keep statements simple. golangci-lint reads them with gocritic's check ruleguard.
package gorules

import "github.com/quasilyte/go-ruleguard/dsl"

func mixedOperators(m dsl.Matcher) {
	m.Match(`$_ && $_ || $_`, `$_ || $_ && $_`).
		Report(`&& is mixed with ||; put the && part in parentheses, or give it a name`)
}

// A part counts as named if it is a name, or a call with at most one name as its argument.
func manyParts(m dsl.Matcher) {
	m.Match(`$_ && $_`, `$_ || $_`).
		Where(m["$$"].Text.Matches(`(?s)((&&|\|\|)\s.*){3}`) && !m["$$"].Text.Matches(`^[\w.!()&|\s]+$|func\(`)).
		Report(`this condition has more than three parts; give the parts names`)
}

// The only statement whose parent is an if, and that is no block, stands at its beginning.
func assignmentInIf(m dsl.Matcher) {
	m.Match(`$*left = $*_`).
		Where(m["$$"].Node.Parent().Is(`IfStmt`) && !m["$$"].Text.Matches(`^(_, )*(err|_)(, _)* = `)).
		Report(`this if begins by assigning to $left; assign first, then test`)
	m.Match(`$x++`, `$x--`, `$x += $_`, `$x -= $_`, `$x *= $_`, `$x /= $_`, `$x |= $_`, `$x &= $_`).
		Where(m["$$"].Node.Parent().Is(`IfStmt`)).
		Report(`this if begins by changing $x; change it first, then test`)
}
