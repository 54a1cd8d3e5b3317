package redact

import (
	"math"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/policy"
)

// sight is a limit at one time. Whatever is not in its namespaces is foreign: also nodes and cluster-wide objects.
type sight struct {
	limit *tenant.Limit
	atNS  int64
}

// present returns the sight for a request, whose time is not known yet.
func present(l *tenant.Limit) sight { return sight{l, math.MaxInt64} }

// owns is about the "namespace/name" of a pod, a workload or a service.
func (s sight) owns(name string) bool { return s.limit.Owns(name, s.atNS) }

func (s sight) ownsPolicy(ref policy.Ref) bool {
	return policy.KindNamespaced(ref.Kind) && s.limit.Sees(ref.Namespace, s.atNS)
}

// workload returns a pod's name as the reader may see it.
func (s sight) workload(pod string) string {
	if s.owns(pod) {
		return pod
	}
	return workload.NameOf(pod)
}

// policyOf returns the policy of a rule such as "cnp/shop/db ingress[0]". Built-in rules have none.
func policyOf(rule string) (policy.Ref, bool) {
	name, _, _ := strings.Cut(rule, " ")
	ref, err := policy.ParseRef(name)
	return ref, err == nil
}

// hasForeignRule reports whether one of the rules belongs to a foreign policy.
func (s sight) hasForeignRule(rules []string) bool {
	return slices.ContainsFunc(rules, func(rule string) bool {
		if ref, ok := policyOf(rule); ok {
			return !s.ownsPolicy(ref)
		}
		return strings.Contains(rule, "/")
	})
}

// rules returns the reader's own rules. Of a foreign rule it returns the policy's name if the rules deny, and else nothing.
func (s sight) rules(all []string, deny bool) (out []string) {
	for _, rule := range all {
		ref, isPolicy := policyOf(rule)
		switch {
		case !s.hasForeignRule([]string{rule}):
			out = append(out, rule)
		case deny && isPolicy && !slices.Contains(out, ref.String()):
			out = append(out, ref.String())
		}
	}
	return out
}
