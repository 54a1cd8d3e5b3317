// Package finding is the model of each answer (ADR 167). A [Report] has findings and coverage gaps. Each kind of [Finding] is a
// type that writes its own sentence, and a [Gap] is what varve could not see.
//
// The report decides the exit code, and lays out the lines for a terminal. [Encode] and [Decode] convert findings at the API.
// The package is pure.
package finding

import (
	"fmt"
	"slices"
)

// Finding is one statement. It must not change once it is part of a list, since lists share their findings.
type Finding interface {
	say(Clock) statement
}

// Part is a section of an answer. The words are part of the API.
type Part string

// Parts.
const (
	Headline Part = "headline" // what the client experiences, and since when
	Verdict  Part = "verdict"  // where the log ends the connection
	Rule     Part = "rule"     // the rule that decides, or the nearest miss
	Lookup   Part = "lookup"   // a DNS query that the connection needs is denied too
	Failure  Part = "failure"  // where an allowed connection ends
	Cause    Part = "cause"
	Remedy   Part = "remedy"
	Trial    Part = "trial" // what has come of undoing changes in a copy of the state
	Evidence Part = "evidence"
	Caveat   Part = "caveat"
	// fragment is the part of a finding that only continues another one.
	fragment Part = ""
)

// order is that of an answer.
var order = []Part{Headline, Verdict, Rule, Lookup, Failure, Cause, Remedy, Trial, Evidence, Caveat}

// weight says when the short answer has a finding.
type weight uint8

const (
	always   weight = iota
	wide            // never
	withUndo        // unless its remedy is a new policy
	kept            // even if other findings must go
)

// statement is what a finding says, and where.
type statement struct {
	kind   string // the API's word
	part   Part
	weight weight
	text   string // empty if the finding lacks a field that its sentence needs
	block  string // lines below the text: a diff, a manifest or commands
}

// says returns a statement of a part, with the [sentence] of a format.
func (p Part) says[K ~string](kind K, format string, args ...any) statement {
	return statement{kind: string(kind), part: p, text: sentence(format, args...)}
}

func (s statement) weighs(w weight) statement {
	s.weight = w
	return s
}

func (s statement) above(block string) statement {
	s.block = block
	return s
}

// Kind tells the variants of a type T apart. It is the API's word for the finding.
type Kind[T any] string

// Remark is a finding without fields.
type Remark struct{ statement }

func (r Remark) say(Clock) statement { return r.statement }

// PartOf returns the part of a finding.
func PartOf(f Finding) Part { return f.say(UTC).part }

// KindOf returns the API's word for a finding.
func KindOf(f Finding) string { return f.say(UTC).kind }

// In returns the findings of some parts.
func In(all []Finding, parts ...Part) []Finding {
	return slices.DeleteFunc(slices.Clone(all), func(f Finding) bool { return !slices.Contains(parts, PartOf(f)) })
}

// Without returns the findings of all other parts.
func Without(all []Finding, parts ...Part) []Finding {
	return slices.DeleteFunc(slices.Clone(all), func(f Finding) bool { return slices.Contains(parts, PartOf(f)) })
}

// First returns the first finding of a type.
func First[T Finding](all []Finding) (first T, ok bool) {
	for _, f := range all {
		if found, ok := f.(T); ok {
			return found, true
		}
	}
	return first, false
}

// Contains reports whether a list has a finding of a type.
func Contains[T Finding](all []Finding) bool {
	_, ok := First[T](all)
	return ok
}

// Has reports whether a list has one of some variants of a type.
func Has[F, T Finding](all []F, kinds ...Kind[T]) bool {
	return slices.ContainsFunc(all, func(f F) bool {
		_, ok := Finding(f).(T)
		return ok && slices.Contains(kinds, Kind[T](KindOf(f)))
	})
}

// In reports whether a list has the remark.
func (r Remark) In(all []Finding) bool {
	return slices.ContainsFunc(all, func(f Finding) bool { return f == Finding(r) })
}

// Of returns findings of one type as a list.
func Of[T Finding](all ...T) (list []Finding) {
	for _, f := range all {
		list = append(list, f)
	}
	return list
}

// Strings returns the values of a list field.
func Strings[T fmt.Stringer](items ...T) []string {
	out := make([]string, len(items))
	for i, item := range items {
		out[i] = item.String()
	}
	return out
}
