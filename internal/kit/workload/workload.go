// Package workload lets the name of a Deployment, StatefulSet, DaemonSet, Job or CronJob stand for its pods. The log has
// no owner references, so it goes by the names that Kubernetes gives to pods.
package workload

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
)

// Prefix marks the name of a workload. It is needed only if an endpoint has the same name.
const Prefix = "workload:"

// MaxBase is the length to which Kubernetes cuts a name before it adds five random characters
// (k8s.io/apiserver/pkg/storage/names).
const MaxBase = 58

const random = `[bcdfghjklmnpqrstvwxz24-9]{5}$`

var (
	// suffix matches what follows the workload in a generated name. The middle is a ReplicaSet's hash, or a CronJob's time.
	suffix = regexp.MustCompile(`^-([4-9bcdf]{6,10}-|\d{8}-)?` + random)
	// cutSuffix is the same for a name that was cut.
	cutSuffix = regexp.MustCompile(`^(-[0-9bcdf]{0,10})?` + random)
)

// Parse reads [workload:][NAMESPACE/]NAME, and reports whether it has the prefix.
func Parse(words string) (ref fsm.EndpointRef, prefixed bool) {
	name, prefixed := strings.CutPrefix(words, Prefix)
	if !strings.Contains(name, "/") {
		name = "default/" + name
	}
	return fsm.ParseEndpointRef(name), prefixed
}

// Has reports whether a pod belongs to a workload. So does an endpoint with the workload's own name.
func Has(workload, pod fsm.EndpointRef) bool {
	if pod == workload || Generated(workload, pod) {
		return true
	}
	return pod.Namespace == workload.Namespace && NameOf(pod.Name) == workload.Name
}

// Generated reports whether a pod has the name of a workload with a random suffix. People choose no such names.
func Generated(workload, pod fsm.EndpointRef) bool {
	rest, ok := strings.CutPrefix(pod.Name, workload.Name[:min(len(workload.Name), MaxBase)])
	if !ok || pod.Namespace != workload.Namespace {
		return false
	}
	wasCut := len(pod.Name) == MaxBase+5
	return suffix.MatchString(rest) || (wasCut && cutSuffix.MatchString(rest))
}

// Pods returns the endpoints of a workload, the newest first. Beside the pods of a Deployment web, web-https is not one.
func Pods(view fsm.View, workload fsm.EndpointRef) (pods []*fsm.Endpoint) {
	for e := range view.EndpointsIn(workload.Namespace) {
		if Has(workload, e.Ref) {
			pods = append(pods, e)
		}
	}
	suffixLength := func(e *fsm.Endpoint) int { return len(e.Ref.Name) - len(workload.Name) }
	const short = len("-xxxxx")
	if slices.ContainsFunc(pods, func(e *fsm.Endpoint) bool { return suffixLength(e) > short }) {
		pods = slices.DeleteFunc(pods, func(e *fsm.Endpoint) bool { return suffixLength(e) == short })
	}
	slices.SortStableFunc(pods, func(a, b *fsm.Endpoint) int { return cmp.Compare(b.Created, a.Created) })
	return pods
}

// Name is one endpoint, or all pods of a workload, also past and future ones.
type Name struct {
	Ref        fsm.EndpointRef
	IsWorkload bool
}

// Lookup reads a name as [Parse] does. Without the prefix, it means an endpoint if the View has one of that name.
func Lookup(view fsm.View, words string) Name {
	ref, prefixed := Parse(words)
	if plain, kind := CutKind(view, ref); kind != OfService && !prefixed {
		ref, prefixed = plain, kind == OfPods
	}
	_, exists := view.Endpoint(ref)
	return Name{Ref: ref, IsWorkload: prefixed || !exists}
}

// Matches reports whether the name means the pod NAMESPACE/NAME. "NAMESPACE/" means all pods in it.
func (n Name) Matches(pod string) bool {
	ref := fsm.ParseEndpointRef(pod)
	if n.Ref.Name == "" && n.Ref.Namespace != "" {
		return ref.Namespace == n.Ref.Namespace
	}
	return ref == n.Ref || (n.IsWorkload && Has(n.Ref, ref))
}

// Endpoints returns the endpoints of a View that the name means, the newest first.
func (n Name) Endpoints(view fsm.View) []*fsm.Endpoint {
	return slices.DeleteFunc(Pods(view, n.Ref), func(e *fsm.Endpoint) bool { return !n.IsWorkload && e.Ref != n.Ref })
}
