package timeline

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// traits are what some policy so far has looked at in a pod. So pods that differ only in a label such as pod-template-hash are one
// group, and most rollouts cost no verdict.
type traits struct {
	labelKeys map[string]bool // without their source
	networks  []netip.Prefix  // the CIDRs that also match pods
	last      *policy.Policy  // that was learned
}

// count grows whenever learn finds something new.
func (x *traits) count() int { return len(x.labelKeys) + len(x.networks) }

// learn adds what a policy looks at.
func (x *traits) learn(p *policy.Policy) {
	if p == x.last { // each timeline of an Evaluator brings it
		return
	}
	x.last = p
	for _, spec := range p.Specs {
		x.learnKeys(&spec.Subject)
	}
	for peer := range peersOf(p) {
		if peer.Selector != nil {
			x.learnKeys(peer.Selector)
		}
		if peer.Inside && !slices.Contains(x.networks, peer.CIDR) {
			x.networks = append(x.networks, peer.CIDR)
		}
	}
}

func (x *traits) learnKeys(s *policy.Selector) {
	for _, r := range s.PB().GetRequirements() {
		_, key, _ := strings.Cut(r.Key, ":")
		x.labelKeys[key] = true
	}
}

// appendLabels appends those labels of a pod's identity that count.
func (x *traits) appendLabels(to policy.Labels, view fsm.View, e *fsm.Endpoint) policy.Labels {
	id, ok := view.Identity(e.Identity)
	if !ok {
		return to
	}
	for _, l := range id.Labels {
		if x.labelKeys[l.Key] {
			to = append(to, l)
		}
	}
	return to
}
