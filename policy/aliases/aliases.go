// Package aliases finds entries of toServices that mean a Service of the type ExternalName. Such a Service has no
// backends, so the entry does nothing for it.
package aliases

import (
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Service is a Service of the type ExternalName.
type Service struct {
	Namespace, Name, ExternalName string
	Labels                        map[string]string
}

// Warning is about one rule and one Service.
type Warning struct {
	Path            string // of the rule: "spec.egress[0]"
	Problem, Remedy string
}

func (w Warning) String() string { return w.Path + ": " + w.Problem + "; " + w.Remedy }

// Of returns the Services of the type ExternalName in a state.
func Of(view fsm.View) []Service { return From(slices.Collect(view.Services())) }

// From returns those among some Services.
func From(services []*fsm.Service) (all []Service) {
	for _, x := range services {
		if x.Set.Type == eventpb.ServiceType_EXTERNAL_NAME {
			all = append(all, Service{x.Ref.Namespace, x.Ref.Name, x.Set.ExternalName, x.Set.Labels})
		}
	}
	return all
}

// Warnings returns one for each entry of toServices that selects one of the Services. The policy may be resolved.
func Warnings(p *policy.Policy, services []Service) (found []Warning) {
	if len(services) == 0 {
		return nil
	}
	p = p.Resolve(func(*policy.Peer) ([]policy.Peer, bool) { return nil, false }) // as it was written
	for i := range p.Specs {
		at := "spec"
		if len(p.Specs) > 1 {
			at = fmt.Sprintf("specs[%d]", i)
		}
		for j := range p.Specs[i].Rules {
			r := &p.Specs[i].Rules[j]
			for k := range r.Peers {
				if s := firstSelected(r.Peers[k].Service, services); s != nil {
					found = append(found, s.warning(at, r))
				}
			}
		}
	}
	return found
}

func firstSelected(named *policy.Services, services []Service) *Service {
	if named == nil {
		return nil
	}
	for i, s := range services {
		if named.Selects(s.Namespace, s.Name, s.Labels) {
			return &services[i]
		}
	}
	return nil
}

func (s *Service) warning(spec string, r *policy.Rule) Warning {
	w := Warning{
		Path:    fmt.Sprintf("%s.%s[%d]", spec, r.Section, r.Index),
		Problem: fmt.Sprintf("toServices does not cover %s, to which the ExternalName Service %s/%s leads", s.ExternalName, s.Namespace, s.Name),
	}
	// The DNS proxy learns the addresses under the name that the client asks for.
	w.Remedy = fmt.Sprintf("use toFQDNs with the name that clients ask for, %s.%s.svc.cluster.local, and a DNS rule", s.Name, s.Namespace)
	if strings.Contains(s.ExternalName, ".svc.") {
		w.Remedy = "name that Service in toServices"
	}
	return w
}
