package policies

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/selector"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Words of --policy-cidr-match-mode.
const (
	cidrMatchNodes  = "nodes"
	cidrMatchPods   = "pods"
	cidrMatchCilium = "cilium"
)

// peerFlags are the flags that say what the peers of policies match.
type peerFlags struct {
	cidrMatch                         string
	ingressNamespace, ingressSelector string
}

// modes returns the words of --policy-cidr-match-mode. Cilium's ConfigMap has them with spaces between.
func (f *peerFlags) modes() []string {
	return strings.Fields(strings.ReplaceAll(f.cidrMatch, ",", " "))
}

func (f *peerFlags) blocksMatchPods() bool { return slices.Contains(f.modes(), cidrMatchPods) }

// settings checks the flags, and returns what they tell the log.
func (f *peerFlags) settings(kubernetes bool) (*eventpb.PolicyConfigured, error) {
	for _, mode := range f.modes() {
		worksAnywhere := mode == cidrMatchNodes || mode == cidrMatchCilium
		if !worksAnywhere && (mode != cidrMatchPods || !kubernetes) {
			return nil, fmt.Errorf("policy-cidr-match-mode: %q; give nothing, %s, %s, or for an agent with --kubernetes %s",
				mode, cidrMatchNodes, cidrMatchCilium, cidrMatchPods)
		}
	}
	nodes := slices.Contains(f.modes(), cidrMatchNodes)
	cilium := slices.Contains(f.modes(), cidrMatchCilium) && !nodes
	if !nodes && !cilium && f.ingressNamespace+f.ingressSelector == "" {
		return nil, nil //nolint:nilnil // nil stands for the defaults
	}
	ingress, err := f.ingress()
	return &eventpb.PolicyConfigured{CidrsMatchNodes: nodes, CidrsAsInCilium: cilium, Ingress: ingress}, err
}

// ingress returns the selector of the entity ingress; nil if there is none.
func (f *peerFlags) ingress() (*eventpb.Selector, error) {
	if f.ingressNamespace == "" {
		if f.ingressSelector != "" {
			return nil, errors.New("ingress-entity-pod-selector: anybody's pod could have these labels; also give ingress-entity-namespace")
		}
		return nil, nil //nolint:nilnil // no pod counts as the entity
	}
	if err := policy.CheckNamespace(f.ingressNamespace); err != nil {
		return nil, fmt.Errorf("ingress-entity-namespace: %w", err)
	}
	terms, err := selector.Parse(f.ingressSelector)
	if err != nil {
		return nil, fmt.Errorf("ingress-entity-pod-selector: %w", err)
	}
	pb := new(eventpb.Selector)
	for _, t := range append(terms, selector.Term{Key: policy.KeyNamespace, Values: []string{f.ingressNamespace}}) {
		pb.Requirements = append(pb.Requirements,
			&eventpb.Requirement{Key: policy.SourceK8s + ":" + t.Key, Operator: operatorOf(t), Values: t.Values})
	}
	if _, err := policy.CompileSelector(pb); err != nil {
		return nil, fmt.Errorf("ingress-entity-pod-selector: %w", err)
	}
	return pb, nil
}

func operatorOf(t selector.Term) eventpb.Requirement_Operator {
	switch {
	case t.Values == nil && t.Not:
		return eventpb.Requirement_DOES_NOT_EXIST
	case t.Values == nil:
		return eventpb.Requirement_EXISTS
	case t.Not:
		return eventpb.Requirement_NOT_IN
	}
	return eventpb.Requirement_IN
}
