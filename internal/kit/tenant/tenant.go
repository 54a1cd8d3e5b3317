// Package tenant describes a reader who sees only some namespaces (ADR 138).
package tenant

import (
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
)

// Limit has the namespaces that a reader sees. A nil Limit is no limit. It must not change after its first use.
type Limit struct {
	// All says that the reader sees each namespace. Cluster-wide objects, nodes and most calls stay closed.
	All bool
	// SinceNS has the namespaces, each with the time of its creation, or 0. What is older belongs to an earlier
	// namespace of that name.
	SinceNS map[string]int64
}

// Of returns the Limit for the whole history of some namespaces.
func Of(namespaces ...string) *Limit {
	l := &Limit{SinceNS: map[string]int64{}}
	for _, name := range namespaces {
		l.SinceNS[name] = 0
	}
	return l
}

// Namespaces returns the sorted keys of SinceNS.
func (l *Limit) Namespaces() []string { return slices.Sorted(maps.Keys(l.SinceNS)) }

// Sees reports whether the reader sees a namespace as it was at a time.
func (l *Limit) Sees(namespace string, atNS int64) bool {
	if l == nil {
		return true
	}
	sinceNS, named := l.SinceNS[namespace]
	amongAll := l.All && namespace != ""
	return amongAll || (named && sinceNS <= atNS)
}

// Owns is Sees for the namespace of a "namespace/name". It is false for all other names, also for the objects of other
// clusters.
func (l *Limit) Owns(name string, atNS int64) bool {
	namespace, rest, ok := strings.Cut(name, "/")
	isLocalName := ok && !strings.ContainsAny(namespace, ": ") && !strings.Contains(rest, "/")
	return isLocalName && l.Sees(namespace, atNS)
}

// OwnsStream reports whether all events of a stream are about one object that the reader sees.
func (l *Limit) OwnsStream(stream string, atNS int64) bool {
	switch kind, name, _ := strings.Cut(stream, "/"); kind {
	case "policy":
		ref, err := policy.ParseStream(stream)
		return err == nil && policy.KindNamespaced(ref.Kind) && l.Sees(ref.Namespace, atNS)
	case "namespace":
		return l.Sees(name, atNS)
	case "endpoint", "service", "backends", "export", "dns", "assertion":
		return l.Owns(name, atNS)
	}
	return false
}

// SeesFlow reports whether the reader sees a flow between two pods or workloads; "" is any other party. clientsContent
// says that the flow is a request or a DNS query that the client's proxy has recorded. It may never have reached the server.
func (l *Limit) SeesFlow(client, server string, clientsContent bool, atNS int64) bool {
	if l == nil {
		return true
	}
	return l.Owns(client, atNS) || (l.Owns(server, atNS) && !clientsContent)
}

// NewestNS returns when the newest namespace was created that existed at a time; 0 if that is not known.
func (l *Limit) NewestNS(atNS int64) (newest int64) {
	if l == nil {
		return 0
	}
	for _, sinceNS := range l.SinceNS {
		if sinceNS <= atNS {
			newest = max(newest, sinceNS)
		}
	}
	return newest
}

// Covers reports whether the reader sees all that other allows.
func (l *Limit) Covers(other *Limit) bool {
	switch {
	case l == nil:
		return true
	case other == nil, other.All && !l.All:
		return false
	}
	for namespace, sinceNS := range other.SinceNS {
		if !l.Sees(namespace, sinceNS) {
			return false
		}
	}
	return true
}

// String returns such words as "the namespaces a, b".
func (l *Limit) String() string {
	switch {
	case l.All:
		return "all namespaces"
	case len(l.SinceNS) == 0:
		return "no namespace"
	case len(l.SinceNS) == 1:
		return "the namespace " + l.Namespaces()[0]
	}
	return "the namespaces " + strings.Join(l.Namespaces(), ", ")
}
