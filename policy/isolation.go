package policy

import (
	"slices"
)

// The code in isolation*.go says which rules for requests and DNS names refuse nothing with the correction l7-without-isolation:
// those of a spec with enableDefaultDeny: false, on an endpoint that no policy isolates in that direction. Rules for
// TLS server names always hold, as in Cilium. The package also says which policies the correction exact-peers concerns.

// Isolates reports whether a spec isolates its subjects in a direction.
func Isolates(spec *Spec, d Direction) bool { return spec.DefaultDeny[d] && !spec.Audit }

// YieldsToIsolation reports whether a rule of a spec refuses less on an endpoint that is not isolated.
func YieldsToIsolation(spec *Spec, r *Rule) bool {
	return !spec.DefaultDeny[r.Section.Direction()] && slices.ContainsFunc(r.Ports, func(p Port) bool {
		return (p.DNS != nil && !slices.ContainsFunc(p.DNS.Names, FQDNSelector.IsEverything)) || HasHTTP(p)
	})
}

// HasHTTP reports whether a port has rules for HTTP requests.
func HasHTTP(p Port) bool { return p.L7 != nil && !p.L7.Every && len(p.L7.ServerNames) == 0 }

// IsolationWidens reports whether the correction may let a policy allow more.
func IsolationWidens(p *Policy) bool {
	for i := range p.Specs {
		for j := range p.Specs[i].Rules {
			if YieldsToIsolation(&p.Specs[i], &p.Specs[i].Rules[j]) {
				return true
			}
		}
	}
	return false
}

// EveryName returns ports whose DNS rules allow every name. It does not change its argument.
func EveryName(ports []Port) []Port {
	ports = slices.Clone(ports)
	for i := range ports {
		if ports[i].DNS != nil {
			ports[i].DNS = &DNSRules{Names: []FQDNSelector{EveryFQDN}}
		}
	}
	return ports
}

// EgressRule returns an egress rule of a spec with the DNS names that it allows on an endpoint that is not isolated.
func EgressRule(spec *Spec, r *Rule) *Rule {
	if !YieldsToIsolation(spec, r) {
		return r
	}
	open := *r
	open.Ports = EveryName(r.Ports)
	return &open
}
