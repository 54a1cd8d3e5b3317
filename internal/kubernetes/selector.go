package kubernetes

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// podSelectors yields the selectors of a policy that select pods, as subjects or as peers.
func podSelectors(set *eventpb.PolicySet) iter.Seq[*eventpb.Selector] {
	return func(yield func(*eventpb.Selector) bool) {
		for _, spec := range set.GetSpecs() {
			if !spec.SelectsNodes && !yield(spec.Subject) {
				return
			}
			for _, rule := range slices.Concat(spec.Ingress, spec.Egress, spec.IngressDeny, spec.EgressDeny) {
				for _, peer := range rule.Peers {
					if s := peer.GetEndpoints(); s != nil && !yield(s) {
						return
					}
				}
			}
		}
	}
}

// podKey returns the key of the pod's label that a requirement is about, or "" if it is about another source.
func podKey(r *eventpb.Requirement) string {
	if source, key, _ := strings.Cut(r.Key, ":"); source == policy.SourceK8s || source == policy.SourceAny {
		return key
	}
	return ""
}

// onlyValues returns the values to which a selector limits a label, or nil.
func onlyValues(s *eventpb.Selector, key string) []string {
	for _, r := range s.Requirements {
		if podKey(r) == key && r.Operator == eventpb.Requirement_IN {
			return r.Values
		}
	}
	return nil
}

// doubt is about a label in a selector that no identity may have.
type doubt struct {
	message string
	// unless is the key of a label. The doubt ends when a pod has it. "": no pod can have the label.
	unless string
}

// doubtsAbout returns the doubts about the selectors of a policy, and the warnings that are no such doubts.
func doubtsAbout(set *eventpb.PolicySet, warnings []policy.Warning, cluster string) (doubts []doubt, others []policy.Warning) {
	for _, w := range warnings {
		w.Line = 0 // the object is no file
		if w.Code == policy.CodeUnknownSource {
			doubts = append(doubts, doubt{message: w.String()})
		} else {
			others = append(others, w)
		}
	}
	for s := range podSelectors(set) {
		local := !slices.ContainsFunc(s.Requirements, func(r *eventpb.Requirement) bool { return podKey(r) == policy.KeyCluster }) ||
			slices.Equal(onlyValues(s, policy.KeyCluster), []string{cluster})
		for _, r := range s.Requirements {
			if d := doubtAbout(r, local); d.message != "" && !slices.Contains(doubts, d) {
				doubts = append(doubts, d)
			}
		}
	}
	return doubts, others
}

// doubtAbout checks one requirement. local says that its selector selects only in this cluster.
func doubtAbout(r *eventpb.Requirement, local bool) doubt {
	key := podKey(r)
	reserved, isReserved := strings.CutPrefix(r.Key, policy.SourceReserved+":")
	switch {
	case isReserved && !policy.Entity(reserved).Valid():
		return doubt{message: fmt.Sprintf("no identity has the label %s; name an entity, such as reserved:host", r.Key)}
	case key == policy.KeyCluster, key == policy.KeyServiceAccount, strings.HasPrefix(key, policy.KeyNamespaceLabelPrefix):
	case strings.HasPrefix(key, "io.cilium.k8s."):
		return doubt{message: fmt.Sprintf("no identity has the label %s; use %s, %s or %sKEY",
			key, policy.KeyServiceAccount, policy.KeyCluster, policy.KeyNamespaceLabelPrefix)}
	case !isSelectable(key):
	case !local:
		return doubt{
			message: fmt.Sprintf(
				"pods of other clusters have the label %s only while a policy there selects by it; select them by a label of their workload", key,
			),
		}
	case !slices.Contains(perPodLabels, key):
		return doubt{
			unless: key,
			message: fmt.Sprintf("no pod has the label %s; labels of nodes and namespaces, annotations and labels of the container runtime "+
				"are not labels of pods; select namespaces by a namespaceSelector or by %sKEY, "+
				"and one member of a StatefulSet by statefulset.kubernetes.io/pod-name", key, policy.KeyNamespaceLabelPrefix),
		}
	}
	return doubt{}
}

// impossibleSelectors returns a finding for each policy with a doubt that no pod ends.
func impossibleSelectors(policies []*desired, pods *source) (found []finding) {
	listed := pods.ready()
	for _, w := range policies {
		var messages []string
		for _, d := range w.object.doubts {
			if d.unless == "" || (listed && !pods.hasPodKey(d.unless)) {
				messages = append(messages, d.message)
			}
		}
		if len(messages) > 0 {
			found = append(found, finding{problemSelector, w.object.ref, strings.Join(messages, "\n")})
		}
	}
	return found
}
