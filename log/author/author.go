// Package author names the actors of changes. The name says what proves the author. In Kubernetes, a client chooses only
// the text after "kubernetes:", so it cannot imitate the other names.
package author

import "strings"

// Actors without a person or a program behind them.
const (
	// Nobody is the actor of events that nobody wrote as such: a pod starts or ends, or varve derives a change from other objects.
	Nobody = "kubernetes"
	// Unknown is the actor of a change whose author nothing proves.
	Unknown = "kubernetes/unknown"
)

// Kinds of authors, as in AuditEvent.author_kind.
const (
	KindUser    = "user"
	KindManager = "field-manager"
	KindUnknown = "unknown"
)

const (
	userPrefix    = "kubernetes/user:"
	managerPrefix = "kubernetes:"
)

// User returns the actor for a user that the API server has authenticated.
func User(name string) string { return userPrefix + name }

// Manager returns the actor for a field manager.
func Manager(name string) string { return managerPrefix + name }

// Kind returns the kind of author that an actor is; "" if it is not from Kubernetes.
func Kind(actor string) string {
	switch {
	case strings.HasPrefix(actor, userPrefix):
		return KindUser
	case strings.HasPrefix(actor, managerPrefix):
		return KindManager
	case actor == Unknown, actor == Nobody:
		return KindUnknown
	}
	return ""
}

// Text returns an actor for people, with its kind. It uses only the names that the actor has.
func Text(actor string) string {
	switch Kind(actor) {
	case KindUser:
		return actor + " (authenticated)"
	case KindManager:
		return actor + " (field manager)"
	case KindUnknown:
		return "unknown (in Kubernetes)"
	}
	return callerText(actor)
}
