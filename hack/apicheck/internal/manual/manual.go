// Package manual reads lists of names from the tables of docs/reference/compatibility.md.
package manual

import (
	"regexp"
	"strings"
)

var quoted = regexp.MustCompile("`([^`]+)`")

// Names returns the names in backticks in the first cells of all tables in a section "## HEADING" of a
// Markdown document, with its subsections.
func Names(document, heading string) (names []string) {
	inside := false
	for line := range strings.Lines(document) {
		if strings.HasPrefix(line, "## ") {
			inside = strings.TrimSpace(line) == "## "+heading
		}
		if row, ok := strings.CutPrefix(line, "|"); ok && inside {
			cell, _, _ := strings.Cut(row, "|")
			for _, match := range quoted.FindAllStringSubmatch(cell, -1) {
				names = append(names, match[1])
			}
		}
	}
	return names
}
