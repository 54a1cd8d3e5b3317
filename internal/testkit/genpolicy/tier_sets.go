package genpolicy

import (
	"fmt"
	"slices"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// TierSets draws up to three policies with a tier, for the cluster "default". Their networks are among Prefixes, and
// among more.
func TierSets(t *rapid.T, more ...string) (sets []*eventpb.PolicySet) {
	for i := range rapid.IntRange(0, 3).Draw(t, "policies with a tier") {
		sets = append(sets, &eventpb.PolicySet{
			Ref: &eventpb.PolicyRef{Kind: policy.KindClusterNetworkPolicy, Name: fmt.Sprint("t", i)},
			Specs: []*eventpb.PolicySpec{{
				Subject:  selector(t, "subject", 0),
				Tier:     rapid.SampledFrom([]eventpb.Tier{eventpb.Tier_TIER_ADMIN, eventpb.Tier_TIER_BASELINE}).Draw(t, "tier"),
				Priority: rapid.Uint32Range(0, 1).Draw(t, "priority"),
				Audit:    rapid.IntRange(0, 4).Draw(t, "audit") == 4,
				Ingress:  tierSetRules(t, policy.Ingress, nil),
				Egress:   tierSetRules(t, policy.Egress, slices.Concat(Prefixes[:1], more, Prefixes[1:])),
			}},
		})
	}
	return sets
}

func tierSetRules(t *rapid.T, d policy.Direction, networks []string) (rules []*eventpb.Rule) {
	everyPod := &eventpb.Selector{Requirements: []*eventpb.Requirement{
		{Key: policy.SourceK8s + ":" + policy.KeyNamespace, Operator: eventpb.Requirement_EXISTS},
		{Key: policy.SourceK8s + ":" + policy.KeyCluster, Operator: eventpb.Requirement_IN, Values: []string{policy.DefaultName}},
	}}
	for range rapid.IntRange(0, 4).Draw(t, d.String()) {
		r := &eventpb.Rule{
			Action: rapid.SampledFrom([]eventpb.Rule_Action{eventpb.Rule_DENY, eventpb.Rule_ACCEPT, eventpb.Rule_PASS}).Draw(t, "action"),
		}
		for range rapid.IntRange(1, 2).Draw(t, "peers") {
			p := &eventpb.Peer{Peer: &eventpb.Peer_Endpoints{Endpoints: everyPod}}
			switch kind := rapid.IntRange(0, 5).Draw(t, "peer kind"); {
			case kind == 0:
			case kind == 1 || d == policy.Ingress:
				p.Peer = &eventpb.Peer_Endpoints{Endpoints: selector(t, "peer", 1)}
			case kind == 2:
				p.Peer = &eventpb.Peer_Nodes{Nodes: selector(t, "nodes", 0)}
			case kind == 3 && r.Action == eventpb.Rule_ACCEPT:
				p.Peer = &eventpb.Peer_Fqdn{Fqdn: name(t)}
			default:
				p.Peer = &eventpb.Peer_Network{Network: rapid.SampledFrom(networks).Draw(t, "network")}
			}
			r.Peers = append(r.Peers, p)
		}
		for range rapid.IntRange(0, 2).Draw(t, "ports") {
			r.Ports = append(r.Ports, port(t, policy.SectionIngress))
		}
		rules = append(rules, r)
	}
	return rules
}
