// Package apilevel keeps a caller from using an agent that is older than the last release.
//
// An agent ignores the fields of a request that it does not know. So an older agent would answer about the present when
// it is asked about the past, or change more than it is asked to. Callers have no code for such agents. A [Guard] refuses them.
//
// Each response of an agent has the agent's level in a header. After a release, set [oldest] to [current], add one to
// [current], and name the release in [OldestRelease].
package apilevel

import (
	"fmt"
	"net/http"
	"strconv"
)

const (
	// Header is the response header with the agent's level.
	Header = "Varve-Api-Level"
	// current is the level of this version.
	current = 1
	// oldest is the level of OldestRelease. An agent of level 0 sends no header.
	oldest = 0
	// OldestRelease is the oldest release whose agents a Guard accepts.
	OldestRelease = "cbdaf750"
)

// Announce adds this version's level to each response of a handler.
func Announce(h http.Handler) http.Handler {
	level := strconv.Itoa(current)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(Header, level)
		h.ServeHTTP(w, r)
	})
}

// isAccepted reports whether a response has a level, and that is high enough.
func isAccepted(resp *http.Response) bool {
	level, err := strconv.Atoi(resp.Header.Get(Header))
	return err == nil && level >= oldest
}

// OldAgentError says that an agent is older than [OldestRelease]. The call has changed nothing.
type OldAgentError struct {
	Version string // as the agent reports it; empty if it is not known
}

func (e *OldAgentError) Error() string {
	agent := "the agent"
	if e.Version != "" {
		agent = fmt.Sprintf("the agent (version %q)", e.Version)
	}
	return fmt.Sprintf("%s is older than release %s; use the varve binary of the agent's own release, or upgrade the agent",
		agent, OldestRelease)
}
