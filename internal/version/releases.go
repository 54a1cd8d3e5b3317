package version

import (
	"slices"
	"strings"
)

// LastRelease is the release from which this version takes over under traffic (ADR 124).
const LastRelease = "cbdaf750"

// earlierReleases are the commits of the releases before LastRelease.
var earlierReleases = []string{"0b9c3835", "1d09b2af", "13108a6c", "8f5b229b", "560ccace", "2a528011"}

// shortestCommit is the least number of digits with which git abbreviates a commit.
const shortestCommit = 7

// IsBeforeLastRelease reports whether a version names a release before [LastRelease]. It is false for a version that
// names no commit, such as "devel".
func IsBeforeLastRelease(version string) bool {
	return slices.ContainsFunc(earlierReleases, func(commit string) bool {
		return strings.Contains(version, commit[:shortestCommit])
	})
}
