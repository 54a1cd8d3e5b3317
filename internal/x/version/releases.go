package version

import (
	_ "embed"
	"slices"
	"strings"
)

// releases has a commit on each line, the oldest first. The Makefile reads the file too.
//
//go:embed releases.txt
var releases string

// Releases returns the commits that were released, the oldest first.
func Releases() []string { return strings.Fields(releases) }

// LastRelease returns the newest release. This version takes over from it under traffic (ADR 124).
func LastRelease() string {
	all := Releases()
	return all[len(all)-1]
}

// shortestCommit is the least number of digits with which git abbreviates a commit.
const shortestCommit = 7

// IsBeforeLastRelease reports whether a version names a release before [LastRelease]. It is false for a version that
// names no commit, such as "devel".
func IsBeforeLastRelease(version string) bool {
	all := Releases()
	return slices.ContainsFunc(all[:len(all)-1], func(commit string) bool {
		return strings.Contains(version, commit[:shortestCommit])
	})
}
