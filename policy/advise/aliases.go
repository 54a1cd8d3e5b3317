package advise

import (
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// This file finds entries of toServices that mean a Service of the type ExternalName. Such a Service has no
// backends, so the entry does nothing for it.

// AliasService is a Service of the type ExternalName.
type AliasService struct {
	Namespace, Name, ExternalName string
	Labels                        map[string]string
}

// AliasWarning is about one rule and one Service.
type AliasWarning struct {
	Path            string // of the rule: "spec.egress[0]"
	Problem, Remedy string
}

func (w AliasWarning) String() string { return w.Path + ": " + w.Problem + "; " + w.Remedy }

// AliasesOf returns the Services of the type ExternalName in a state.
func AliasesOf(view fsm.View) []AliasService { return AliasFrom(slices.Collect(view.Services())) }

// AliasFrom returns those among some Services.
func AliasFrom(services []*fsm.Service) (all []AliasService) {
	for _, x := range services {
		if x.Set.Type == eventpb.ServiceType_EXTERNAL_NAME {
			all = append(all, AliasService{x.Ref.Namespace, x.Ref.Name, x.Set.ExternalName, x.Set.Labels})
		}
	}
	return all
}

// AliasWarnings returns one for each entry of toServices that selects one of the Services. The policy may be resolved.
func AliasWarnings(p *policy.Policy, services []AliasService) (found []AliasWarning) {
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

func firstSelected(named *policy.Services, services []AliasService) *AliasService {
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

func (s *AliasService) warning(spec string, r *policy.Rule) AliasWarning {
	w := AliasWarning{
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
