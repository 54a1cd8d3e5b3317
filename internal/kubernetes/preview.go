package kubernetes

import (
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Preview says what a [Follower] would do with an object in JSON. It returns nil if the object is no policy, no pool,
// no object of L2 or BGP, and of no kind that the follower warns of.
func Preview(manifest []byte, cluster string) *Outlook {
	o := &unstructured.Unstructured{}
	if o.UnmarshalJSON(manifest) != nil {
		return nil
	}
	kind := o.GroupVersionKind()
	for _, row := range input.Ignored() {
		if row.Group == kind.Group && slices.Contains(row.Kinds, kind.Kind) {
			return &Outlook{Lacks: []string{row.Remedy}}
		}
	}
	if k, ok := vip.FindKind(kind.Kind); ok && k.Name == kind.Kind {
		_, warnings, lacksItem, err := edgeSetOf(o)
		if err != nil {
			return &Outlook{Invalid: err}
		}
		_, value := VIPSettings{}.switchOf(k.Kind)
		outlook := &Outlook{Warnings: warnings, Switch: value}
		if lacksItem {
			outlook.Lacks = warnings // Cilium does more with this object
		}
		return outlook
	}
	if !slices.ContainsFunc(policyKinds, func(p policyKind) bool { return policy.KindName(p.kind) == kind.Kind }) {
		return nil
	}
	parsed, err := policyOf(o, cluster)
	if err != nil {
		return &Outlook{Invalid: err}
	}
	set := parsed.Policy.Set
	outlook := &Outlook{
		Policy:       parsed.Policy,
		Lacks:        parsed.Changes,
		SelectsNodes: slices.ContainsFunc(set.GetSpecs(), (*eventpb.PolicySpec).GetSelectsNodes),
	}
	outlook.RareLabels, outlook.NamesIngress = map[string]string{}, namesIngress(parsed.Policy)
	for _, spec := range set.GetSpecs() {
		outlook.SelectsIngress = outlook.SelectsIngress || slices.ContainsFunc(spec.GetSubject().GetRequirements(), asksForIngress)
		for _, r := range spec.GetSubject().GetRequirements() {
			own := set.GetRef().GetNamespace()
			namespaced := own != "" && o.GetNamespace() != ""
			listsNamespaces := namespaced && podKey(r) == policy.KeyNamespace && r.Operator == eventpb.Requirement_IN
			if listsNamespaces && !slices.Contains(r.Values, own) {
				outlook.NeverMatches = append(outlook.NeverMatches,
					"endpointSelector selects nothing: a policy selects only in its own namespace, "+
						own+"; move the policy, or write a CiliumClusterwideNetworkPolicy")
			}
		}
	}
	doubts, warnings := doubtsAbout(set, parsed.Warnings, cluster)
	for _, d := range doubts {
		if d.unless == "" {
			outlook.Lacks = append(outlook.Lacks, d.message)
		} else {
			outlook.RareLabels[d.unless] = d.message
		}
	}
	for _, w := range warnings {
		outlook.Warnings = append(outlook.Warnings, w.String())
	}
	return outlook
}

// namesIngress reports whether a policy names Cilium's controller for Ingress and Gateway API by its identity.
func namesIngress(p *policy.Policy) bool {
	for s := range podSelectors(p.Set) {
		if slices.ContainsFunc(s.GetRequirements(), asksForIngress) {
			return true
		}
	}
	for _, spec := range p.Specs {
		for _, rule := range spec.Rules {
			if slices.ContainsFunc(rule.Peers, func(peer policy.Peer) bool { return peer.Entity == policy.EntityIngress }) {
				return true
			}
		}
	}
	return false
}

func asksForIngress(r *eventpb.Requirement) bool {
	return r.Key == policy.SourceReserved+":"+string(policy.EntityIngress) && r.Operator != eventpb.Requirement_DOES_NOT_EXIST
}

// Outlook is what the agent would do with a policy, a pool, an object of L2 or BGP, or one of a kind that it ignores.
type Outlook struct {
	Invalid  error
	Policy   *policy.Policy // nil if the object is no valid policy
	Lacks    []string
	Warnings []string
	// NeverMatches says why selectors match nothing, in Cilium too.
	NeverMatches []string
	// RareLabels says for each selected label that pods seldom have what to write instead.
	RareLabels map[string]string
	// NamesIngress says that a policy names the identity of Cilium's controller for Ingress and Gateway API, and
	// SelectsIngress that it applies to that controller.
	NamesIngress, SelectsIngress bool
	SelectsNodes                 bool
	// Switch is the value of the chart without which the agent does not read the object, or "".
	Switch string
}
