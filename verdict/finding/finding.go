// Package finding has the kinds of statements about a connection, their order, and their sentences (ADR 145).
//
// Other packages only fill the fields of a [Finding]. [Rank] decides what matters, [Text] makes sentences, and [Lines] lays
// out the short answer. The package is pure.
package finding

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/api/findingpb"
)

// Finding is one statement. It must not change once it is part of a list, since lists share their findings.
type Finding = findingpb.Finding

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
	// fragment is the part of a kind that only continues another finding.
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
	doubt           // like kept. It also says that the answer itself may be wrong
)

type kind struct {
	part     Part
	weight   weight
	template []segment
}

// kinds is complete when the package is initialised.
var kinds = map[string]kind{}

// define adds a kind, and returns its name. See [parse] for the template.
func define(name string, part Part, w weight, template string) string {
	if _, twice := kinds[name]; twice {
		panic(fmt.Sprintf("finding: kind %q is defined twice", name))
	}
	kinds[name] = kind{part: part, weight: w, template: parse(template)}
	return name
}

// PartOf returns the part of a finding. A kind of a later release keeps the part that it came with.
func PartOf(f *Finding) Part {
	if k, known := kinds[f.Kind]; known {
		return k.part
	}
	return Part(f.Part)
}

// Doubts returns the findings that make an answer undecided, with their sentences (ADR 146). The list may have nil.
func Doubts(all ...*Finding) []*Finding {
	return Rank(slices.DeleteFunc(slices.Clone(all), func(f *Finding) bool { return kinds[f.GetKind()].weight != doubt }))
}

// In returns the findings of some parts.
func In(all []*Finding, parts ...Part) []*Finding {
	return slices.DeleteFunc(slices.Clone(all), func(f *Finding) bool { return !slices.Contains(parts, PartOf(f)) })
}

// Without returns the findings of all other parts.
func Without(all []*Finding, parts ...Part) []*Finding {
	return slices.DeleteFunc(slices.Clone(all), func(f *Finding) bool { return slices.Contains(parts, PartOf(f)) })
}

// First returns the first finding that has one of some kinds, or nil.
func First(all []*Finding, kinds ...string) *Finding {
	for _, f := range all {
		if slices.Contains(kinds, f.Kind) {
			return f
		}
	}
	return nil
}

// Of is a list of findings, for the field Because.
func Of(all ...*Finding) []*Finding { return all }

// Strings returns the values of a list field.
func Strings[T fmt.Stringer](items ...T) []string {
	out := make([]string, len(items))
	for i, item := range items {
		out[i] = item.String()
	}
	return out
}
