// Package phrase has the phrases that many texts share. It is pure.
package phrase

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Labels lists labels, sorted by key: "app=web,tier=front", or "none".
func Labels(labels map[string]string) string {
	if len(labels) == 0 {
		return "none"
	}
	var out []string
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		out = append(out, k+"="+labels[k])
	}
	return strings.Join(out, ",")
}

// Scope describes what a delegate may change.
func Scope(namespaces, streams []string) string {
	var parts []string
	if len(namespaces) > 0 {
		parts = append(parts, "policies in "+strings.Join(namespaces, ", "))
	}
	if len(streams) > 0 {
		parts = append(parts, "notes in "+strings.Join(streams, ", "))
	}
	return strings.Join(parts, " and ")
}

// limits is the part of eventpb.Scope that [Rights] reads.
type limits interface {
	GetNamespaces() []string
	GetStreams() []string
	GetReadNamespaces() []string
}

// Permissions says what the owner of a credential with a scope may do: "may change policies in shop", "sees only shop".
func Permissions(scope limits) string {
	if seen := scope.GetReadNamespaces(); len(seen) > 0 {
		return "sees only " + strings.Join(seen, ", ")
	}
	return "may change " + Scope(scope.GetNamespaces(), scope.GetStreams())
}

// List joins the first names, and counts the others.
func List(names []string, most int) string {
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}

// Count returns a number with its noun: "1 packet", "2 packets".
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
