package audit

// This file finds one query string for each way in which the paths of some HTTP rules can match a request. So
// a replay can try all queries that a request may have had.
//
// It runs the automata of all regular expressions side by side, and visits each combination of their states once.

import (
	"encoding/binary"
	"regexp/syntax"
	"slices"
	"unicode"
)

// maxQueryStates limits how many combinations of states one search visits.
const maxQueryStates = 2000

// maxRememberedQueries limits how many results a Finder keeps.
const maxRememberedQueries = 4096

// queryFinder finds queries for a set of regular expressions. It is not safe for concurrent use.
type queryFinder struct {
	programs []*syntax.Prog
	alphabet []rune
	found    map[string][]string // by the key of the state after the path
}

// newQueryFinder returns a Finder for expressions that must match the whole path with its query.
func newQueryFinder(expressions []string) (*queryFinder, error) {
	f := &queryFinder{found: map[string][]string{}, alphabet: []rune{unicode.MaxASCII + 1}}
	for c := '!'; c <= '~'; c++ { // a request has no spaces or control characters
		f.alphabet = append(f.alphabet, c)
	}
	for _, text := range expressions {
		parsed, err := syntax.Parse(text, syntax.Perl)
		if err != nil {
			return nil, err
		}
		program, err := syntax.Compile(parsed.Simplify())
		if err != nil {
			return nil, err
		}
		f.programs = append(f.programs, program)
		for _, inst := range program.Inst {
			for _, c := range inst.Rune { // the ends of ranges
				if c > unicode.MaxASCII && c < unicode.MaxRune {
					f.alphabet = append(f.alphabet, c, c+1, unicode.SimpleFold(c))
				}
			}
		}
	}
	slices.Sort(f.alphabet)
	f.alphabet = slices.Compact(f.alphabet)
	return f, nil
}

// queryState has, for each program, the instructions that follow the text so far.
type queryState struct {
	next [][]uint32
	last rune // the last character; -1: none
}

// After returns queries, each with its "?". Whatever query follows the path, the expressions match as they do for one
// of these. It returns nil if the expressions are too complex. The caller must not change the result.
func (f *queryFinder) After(path string) []string {
	start := queryState{last: -1}
	for _, p := range f.programs {
		start.next = append(start.next, []uint32{uint32(p.Start)})
	}
	for _, c := range path + "?" {
		start = f.step(start, c)
	}
	found, ok := f.found[start.key()]
	if !ok {
		if len(f.found) == maxRememberedQueries {
			clear(f.found)
		}
		found = f.search(start)
		f.found[start.key()] = found
	}
	return found
}

func (f *queryFinder) search(start queryState) (found []string) {
	states, texts := []queryState{start}, []string{"?"}
	visited, results := map[string]bool{start.key(): true}, map[string]bool{}
	for i := 0; i < len(states); i++ {
		if result := f.matches(states[i]); !results[result] {
			results[result], found = true, append(found, texts[i])
		}
		for _, c := range f.alphabet {
			if s := f.step(states[i], c); !visited[s.key()] {
				visited[s.key()], states, texts = true, append(states, s), append(texts, texts[i]+string(c))
			}
		}
		if len(states) > maxQueryStates {
			return nil
		}
	}
	return found
}

// step returns the state after one more character.
func (f *queryFinder) step(s queryState, c rune) queryState {
	out := queryState{next: make([][]uint32, len(f.programs)), last: c}
	for i, p := range f.programs {
		for _, inst := range reachable(p, s.next[i], syntax.EmptyOpContext(s.last, c)) {
			if inst.Op != syntax.InstMatch && inst.MatchRune(c) {
				out.next[i] = append(out.next[i], inst.Out)
			}
		}
		slices.Sort(out.next[i])
		out.next[i] = slices.Compact(out.next[i])
	}
	return out
}

// matches returns one byte for each program, which is 1 if it matches a text that ends here.
func (f *queryFinder) matches(s queryState) string {
	out := make([]byte, len(f.programs))
	for i, p := range f.programs {
		for _, inst := range reachable(p, s.next[i], syntax.EmptyOpContext(s.last, -1)) {
			if inst.Op == syntax.InstMatch {
				out[i] = 1
			}
		}
	}
	return string(out)
}

// reachable returns the instructions that read a character or end a match, and that follow others without reading one.
func reachable(p *syntax.Prog, from []uint32, context syntax.EmptyOp) (out []*syntax.Inst) {
	all := slices.Clone(from)
	visit := func(pc uint32) {
		if !slices.Contains(all, pc) {
			all = append(all, pc)
		}
	}
	for i := 0; i < len(all); i++ {
		switch inst := &p.Inst[all[i]]; inst.Op {
		case syntax.InstFail:
		case syntax.InstAlt, syntax.InstAltMatch:
			visit(inst.Out)
			visit(inst.Arg)
		case syntax.InstCapture, syntax.InstNop:
			visit(inst.Out)
		case syntax.InstEmptyWidth:
			if syntax.EmptyOp(inst.Arg)&^context == 0 {
				visit(inst.Out)
			}
		default:
			out = append(out, inst)
		}
	}
	return out
}

// key identifies a state. Two states with the same key match the same remaining text.
func (s queryState) key() string {
	key := []byte{0}
	if syntax.IsWordChar(s.last) {
		key[0] = 1
	}
	for _, next := range s.next {
		key = binary.AppendUvarint(key, uint64(len(next)))
		for _, pc := range next {
			key = binary.AppendUvarint(key, uint64(pc))
		}
	}
	return string(key)
}
