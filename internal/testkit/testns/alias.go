// Package testns is [netns] for tests. It adds cgroups, a check for TCX, and a TestMain that runs the tests of a
// package inside a network namespace. It needs root.
package testns

import "github.com/varve-net/varve/internal/x/netns"

// NS is a network namespace.
type NS = netns.NS

// Echo is a server that sends back what it gets.
type Echo = netns.Echo

// Functions of [netns].
var (
	New       = netns.New
	RoundTrip = netns.RoundTrip
	SkipDAD   = netns.SkipDAD
	Suffix    = netns.Suffix
)
