// Package isolation says which rules for requests and DNS names refuse nothing with the correction l7-without-isolation:
// those of a spec with enableDefaultDeny: false, on an endpoint that no policy isolates in that direction. Rules for
// TLS server names always hold, as in Cilium. The package also says which policies the correction exact-peers concerns.
package isolation

import (
	"slices"

	"github.com/varve-net/varve/policy"
)

// Isolates reports whether a spec isolates its subjects in a direction.
func Isolates(spec *policy.Spec, d policy.Direction) bool { return spec.DefaultDeny[d] && !spec.Audit }

// Yields reports whether a rule of a spec refuses less on an endpoint that is not isolated.
func Yields(spec *policy.Spec, r *policy.Rule) bool {
	return !spec.DefaultDeny[r.Section.Direction()] && slices.ContainsFunc(r.Ports, func(p policy.Port) bool {
		return (p.DNS != nil && !slices.ContainsFunc(p.DNS.Names, policy.FQDNSelector.IsEverything)) || HasHTTP(p)
	})
}

// HasHTTP reports whether a port has rules for HTTP requests.
func HasHTTP(p policy.Port) bool { return p.L7 != nil && !p.L7.Every && len(p.L7.ServerNames) == 0 }

// Widens reports whether the correction may let a policy allow more.
func Widens(p *policy.Policy) bool {
	for i := range p.Specs {
		for j := range p.Specs[i].Rules {
			if Yields(&p.Specs[i], &p.Specs[i].Rules[j]) {
				return true
			}
		}
	}
	return false
}

// EveryName returns ports whose DNS rules allow every name. It does not change its argument.
func EveryName(ports []policy.Port) []policy.Port {
	ports = slices.Clone(ports)
	for i := range ports {
		if ports[i].DNS != nil {
			ports[i].DNS = &policy.DNSRules{Names: []policy.FQDNSelector{policy.EveryFQDN}}
		}
	}
	return ports
}

// EgressRule returns an egress rule of a spec with the DNS names that it allows on an endpoint that is not isolated.
func EgressRule(spec *policy.Spec, r *policy.Rule) *policy.Rule {
	if !Yields(spec, r) {
		return r
	}
	open := *r
	open.Ports = EveryName(r.Ports)
	return &open
}
