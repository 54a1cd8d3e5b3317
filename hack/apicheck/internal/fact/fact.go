// Package fact stores what a version of varve offers as lines of text, and compares two versions.
package fact

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Finding is one thing that a release offered, and that is gone or changed.
type Finding struct {
	// Name names the thing. An exception in docs/reference/compatibility.md uses the same name.
	Name string
	// Problem says what the thing was, and what happened to it.
	Problem string
}

// Set maps the names of things to their descriptions, which may be empty. A part of a thing has the thing's name,
// then a space, a dot or "[", then its own name. Whatever may grow is a part, so that additions change no description.
type Set map[string]string

// String returns one line for each thing, sorted: the name, and a tab and the description if there is one.
func (s Set) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s)) {
		b.WriteString(name)
		if s[name] != "" {
			b.WriteString("\t" + s[name])
		}
		b.WriteString("\n")
	}
	return b.String()
}

// Parse reads what [Set.String] wrote.
func Parse(text string) Set {
	s := Set{}
	for line := range strings.Lines(text) {
		name, description, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		s[name] = description
	}
	return s
}

// Compare returns the things of a release that today are gone or have another description. It leaves out the
// parts of a thing that is gone.
func Compare(release, today Set) []Finding {
	var found []Finding
	gone := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(release)) {
		was := release[name]
		is, ok := today[name]
		switch {
		case ok && is != was:
			found = append(found, Finding{name, fmt.Sprintf("was %s, is %s", was, is)})
		case !ok && !isPart(name, gone):
			gone[name] = true
			found = append(found, Gone(name, was))
		}
	}
	return found
}

// Gone returns the finding for a thing that no longer exists. The description may be empty.
func Gone(name, description string) Finding {
	if description == "" {
		return Finding{name, "is gone"}
	}
	return Finding{name, "is gone; it was " + description}
}

func isPart(name string, things map[string]bool) bool {
	for i, c := range name {
		if strings.ContainsRune(" .[", c) && things[name[:i]] {
			return true
		}
	}
	return false
}
