package kubernetes

import (
	"fmt"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// keptGroups has the names of the CIDR groups that Kubernetes has deleted, and that stay in the log because deny rules need them.
type keptGroups struct{ sync.Map }

// keepsGroup reports whether a policy that Kubernetes has deleted must stay in the log. A recorder keeps none: Cilium does not.
func (f *Follower) keepsGroup(view fsm.View, p *policy.Policy) bool {
	if f.sight != nil || len(view.DeniersOf(p)) == 0 {
		return false
	}
	f.kept.Store(p.Ref.Name, nil)
	return true
}

// keptGroupFindings returns a finding for each kept group, and for each policy of Kubernetes that needs one. It lets the
// follower delete the groups that no rule needs any more.
func (s *survey) keptGroupFindings(view fsm.View) (found []finding) {
	for key := range s.kept.Range {
		groups := sourceNamed(s.sources, policyKinds[0].resource.Resource) // a recorder may lack it, but keeps no group
		name, _ := key.(string)
		var deniers []policy.Ref
		group, ok := view.Policy(policy.Ref{Kind: policy.KindCiliumCIDRGroup, Name: name})
		if ok && groups.wanted(name) == nil {
			deniers = view.DeniersOf(group.Policy)
		}
		if len(deniers) == 0 {
			s.kept.Delete(name)
			groups.markDirty([]string{name})
			continue
		}
		text := fmt.Sprintf("CiliumCIDRGroup %s was deleted, but its last CIDRs stay while deny rules need them, as those of %s; "+
			"create the group again, or remove these rules", name, deniers[0])
		about := corev1.ObjectReference{APIVersion: policyKinds[0].resource.GroupVersion().String(), Kind: "CiliumCIDRGroup", Name: name}
		found = append(found, finding{problemKeptGroup, about, text})
		for _, ref := range deniers {
			if w := s.wantedPolicy(ref); w != nil {
				found = append(found, finding{problemKeptGroup, w.object.ref, text})
			}
		}
	}
	return found
}

// wantedPolicy returns nil if Kubernetes lacks a policy.
func (s *survey) wantedPolicy(ref policy.Ref) *desired {
	for _, k := range policyKinds {
		if k.kind == ref.Kind {
			return sourceNamed(s.sources, k.resource.Resource).wanted(strings.TrimPrefix(ref.Namespace+"/"+ref.Name, "/"))
		}
	}
	return nil
}

// missingGroupFindings returns a finding if a deny rule of a policy names a group that the log lacks.
func missingGroupFindings(view fsm.View, w *desired) []finding {
	p, ok := storedPolicy(view, w)
	if !ok {
		return nil
	}
	missing := view.MissingDeniedGroups(p.Policy)
	if len(missing) == 0 {
		return nil
	}
	text := "a deny rule denies nobody, since there is no valid CiliumCIDRGroup " + strings.Join(missing, ", ") + "; create it"
	return []finding{{problemMissingGroup, w.object.ref, text}}
}
