package jsonapi

import (
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
)

// Compare compares two results of [Documents.Describe]. The Go name of a document is no promise. So a document is
// compared with the one of the same name, or with one that the release did not have, if that differs less.
func Compare(release, today fact.Set) (found []fact.Finding) {
	was, is := byDocument(release), byDocument(today)
	for _, name := range slices.Sorted(maps.Keys(was)) {
		old := renamed(was[name], name)
		best := renamed(is[name], name)
		for _, other := range slices.Sorted(maps.Keys(is)) {
			if candidate := renamed(is[other], name); was[other] == nil && common(old, candidate) > common(old, best) {
				best = candidate
			}
		}
		found = append(found, fact.Compare(old, best)...)
	}
	return found
}

// byDocument returns the fields of each document.
func byDocument(facts fact.Set) map[string]fact.Set {
	documents := map[string]fact.Set{}
	for name, description := range facts {
		format, rest, _ := strings.Cut(name, " ")
		document, path, _ := strings.Cut(rest, " ")
		document = format + " " + document
		if documents[document] == nil {
			documents[document] = fact.Set{}
		}
		documents[document][path] = description
	}
	return documents
}

func renamed(fields fact.Set, document string) fact.Set {
	facts := fact.Set{}
	Add(facts, document, fields)
	return facts
}

// common counts the equal facts.
func common(a, b fact.Set) (n int) {
	for name, description := range a {
		if other, ok := b[name]; ok && other == description {
			n++
		}
	}
	return n
}
