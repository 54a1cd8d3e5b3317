package connectivity

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The names of the checks. Those of bySpan have one check within a node, and one between nodes.
const (
	podsCheck           = "pods"
	agentsCheck         = "agents"
	podToPodCheck       = "pod-to-pod"
	clusterIPCheck      = "cluster-ip"
	nodePortCheck       = "node-port"
	dnsCheck            = "dns"
	outsideCheck        = "outside"
	externalCheck       = "external-client"
	denyIngressCheck    = "policy-deny-ingress"
	denyEgressCheck     = "policy-deny-egress"
	allowCheck          = "policy-allow"
	allowServiceCheck   = "policy-allow-service"
	allowDNSCheck       = "policy-allow-dns"
	policyExternalCheck = "policy-external-client"
)

var bySpan = []string{
	podToPodCheck, clusterIPCheck, nodePortCheck, externalCheck,
	denyIngressCheck, denyEgressCheck, allowCheck, allowServiceCheck, policyExternalCheck,
}

// span says whether the two ends of a connection are on the same node.
type span string

const (
	withinNode   span = "/within-node"
	betweenNodes span = "/between-nodes"
)

// Filter chooses checks by their names. The zero value chooses all.
type Filter struct{ only, except []*regexp.Regexp }

// ParseFilter reads regular expressions. One that begins with "!" leaves checks out. Each must match a check.
func ParseFilter(expressions []string) (Filter, error) {
	names := []string{agentsCheck, dnsCheck, outsideCheck, allowDNSCheck}
	for _, name := range bySpan {
		names = append(names, name+string(withinNode), name+string(betweenNodes))
	}
	var f Filter
	for _, text := range expressions {
		text, negated := strings.CutPrefix(text, "!")
		expression, err := regexp.Compile(text)
		switch {
		case err != nil:
			return Filter{}, err
		case !slices.ContainsFunc(names, expression.MatchString):
			return Filter{}, fmt.Errorf("%q matches no check; they are %s", text, strings.Join(names, ", "))
		case negated:
			f.except = append(f.except, expression)
		default:
			f.only = append(f.only, expression)
		}
	}
	if !slices.ContainsFunc(names, f.Has) {
		return Filter{}, fmt.Errorf("%q leaves no check; leave out fewer", strings.Join(expressions, ","))
	}
	return f, nil
}

// Has reports whether a check is chosen.
func (f Filter) Has(name string) bool {
	matches := func(e *regexp.Regexp) bool { return e.MatchString(name) }
	asked := len(f.only) == 0 || slices.ContainsFunc(f.only, matches)
	return asked && !slices.ContainsFunc(f.except, matches)
}

// HasAny reports whether a check is chosen within a node, or between nodes.
func (f Filter) HasAny(name string) bool {
	return f.Has(name+string(withinNode)) || f.Has(name+string(betweenNodes))
}
