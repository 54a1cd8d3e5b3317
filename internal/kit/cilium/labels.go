package cilium

import (
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// ownLabels begins the keys of the labels that varve adds to pods.
const ownLabels = "in.varve.net/"

// withoutIgnoredLabels returns the policy for pods that lack the labels which Cilium filters out.
func withoutIgnoredLabels(c *Cluster, p *policy.Policy) *policy.Policy {
	filter, err := c.LabelFilter()
	if err != nil { // Cilium does not start with such a pattern
		return p
	}
	isChanged := false
	read := func(s *policy.Selector) *policy.Selector {
		next := filtered(filter, s)
		isChanged = isChanged || next != s
		return next
	}
	var specs []policy.Spec
	for _, spec := range p.Specs {
		subject := &spec.Subject
		if !spec.Nodes {
			subject = read(subject)
		}
		if subject == nil {
			continue
		}
		spec.Subject, spec.Rules = *subject, slices.Clone(spec.Rules)
		for i := range spec.Rules {
			spec.Rules[i].Peers = withSelectors(spec.Rules[i].Peers, read)
		}
		specs = append(specs, spec)
	}
	if !isChanged {
		return p
	}
	return withSpecs(p, specs)
}

// withSelectors replaces the selectors among some peers. It leaves out those for which read returns nil.
func withSelectors(peers []policy.Peer, read func(*policy.Selector) *policy.Selector) (out []policy.Peer) {
	for _, peer := range peers {
		if peer.Selector != nil {
			peer.Selector = read(peer.Selector)
			if peer.Selector == nil {
				continue
			}
		}
		out = append(out, peer)
	}
	return out
}

// filtered returns s if the filter keeps all its keys, and nil if s needs a label that no pod has then.
func filtered(filter recorded.LabelFilter, s *policy.Selector) *policy.Selector {
	all := s.PB().Requirements
	var kept []*eventpb.Requirement
	for _, r := range all {
		source, key, _ := strings.Cut(r.Key, ":")
		isOfPod := source == policy.SourceK8s || source == policy.SourceAny
		switch {
		case !isOfPod, strings.HasPrefix(key, ownLabels), filter.Keeps(key):
			kept = append(kept, r)
		case r.Operator == eventpb.Requirement_IN, r.Operator == eventpb.Requirement_EXISTS:
			return nil
		}
	}
	if len(kept) == len(all) {
		return s
	}
	return new(mustSelect(kept))
}
