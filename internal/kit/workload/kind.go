package workload

import (
	"cmp"
	"path"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// Kind is what the word before a name means to kubectl, as in deploy/web.
type Kind uint8

// Kinds.
const (
	NoKind Kind = iota
	OfPods      // a Deployment, or another workload
	OfPod
	OfService
)

// KindOf reads a kind or its short name, also in the plural or with its group.
func KindOf(word string) Kind {
	word, _, _ = strings.Cut(word, ".")
	switch word {
	case "deploy", "deployment", "deployments", "sts", "statefulset", "statefulsets", "ds", "daemonset", "daemonsets",
		"rs", "replicaset", "replicasets", "job", "jobs", "cj", "cronjob", "cronjobs":
		return OfPods
	case "po", "pod", "pods":
		return OfPod
	case "svc", "service", "services":
		return OfService
	}
	return NoKind
}

// CutKind takes the kind out of [NAMESPACE/]KIND/NAME. A namespace or a connected cluster with such a name comes first.
func CutKind(view fsm.View, ref fsm.EndpointRef) (fsm.EndpointRef, Kind) {
	namespace, word := path.Split(ref.Namespace)
	namespace = strings.TrimSuffix(namespace, "/")
	_, isCluster := view.RemoteCluster(namespace)
	if KindOf(word) == NoKind || isCluster {
		return ref, NoKind
	}
	// `kubectl varve` puts its namespace before the word, since it cannot know whether that is a namespace.
	plain := fsm.EndpointRef{Namespace: word, Name: ref.Name}
	_, isNamespace := view.Namespace(word)
	if len(Pods(view, plain)) > 0 || (isNamespace && namespace == "") {
		return plain, NoKind
	}
	return fsm.EndpointRef{Namespace: cmp.Or(namespace, "default"), Name: ref.Name}, KindOf(word)
}
