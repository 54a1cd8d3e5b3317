package endpoint

import (
	"strings"

	"github.com/varve-net/varve/fsm"
)

// Unready returns one word for the state of each endpoint that is not ready. There are only
// a few words, because they are values of a metric label.
func (m *Manager) Unready() map[fsm.EndpointRef]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	words := make(map[fsm.EndpointRef]string, len(m.states))
	for ref, state := range m.states {
		words[ref] = stateWord(state)
	}
	return words
}

// stateWord reduces a state to a word that does not depend on the endpoint.
func stateWord(state string) string {
	for _, known := range []string{"not activated", "no interface", "disconnected"} {
		if strings.HasPrefix(state, known) {
			return strings.ReplaceAll(known, " ", "-")
		}
	}
	return "invalid"
}
