// Package phrase has the phrases that the texts of rows and of events share. It is pure.
package phrase

import (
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
