package suggest

import (
	"maps"
	"slices"
	"strconv"
)

// PlainRule is a rule of Kubernetes' own NetworkPolicy. It is laid out to be short.
type PlainRule struct {
	From  []PlainPeer `yaml:"from,omitempty"`
	To    []PlainPeer `yaml:"to,omitempty"`
	Ports []PlainPort `yaml:"ports,omitempty,flow"`
}

// PlainPeer is a peer of a PlainRule.
type PlainPeer struct {
	Namespace *Selector         `yaml:"namespaceSelector,omitempty,flow"`
	Pod       *Selector         `yaml:"podSelector,omitempty,flow"`
	Block     map[string]string `yaml:"ipBlock,omitempty,flow"`
}

// PlainPort is a port of a PlainRule.
type PlainPort struct {
	Port     int    `yaml:"port"`
	Protocol string `yaml:"protocol"`
}

// nameLabel is the label that Kubernetes gives to each namespace.
const nameLabel = "kubernetes.io/metadata.name"

// Plain converts a rule of a policy in a namespace. It is false if that has entities, names, ICMP, requests or another cluster.
func (r *Rule) Plain(namespace string) (out PlainRule, fits bool) {
	var fromFits, toFits bool
	out.From, fromFits = plainPeers(r.FromCIDR, r.FromEndpoints, namespace)
	out.To, toFits = plainPeers(r.ToCIDR, r.ToEndpoints, namespace)
	out.Ports, fits = plainPorts(r.ToPorts)
	peersFit := fromFits && toFits && len(out.From)+len(out.To) > 0
	return out, fits && peersFit && len(r.FromEntities)+len(r.ToEntities)+len(r.ToFQDNs) == 0
}

func plainPeers(cidrs []string, selectors []Selector, own string) (all []PlainPeer, fits bool) {
	for _, cidr := range cidrs {
		all = append(all, PlainPeer{Block: map[string]string{"cidr": cidr}})
	}
	for _, s := range selectors {
		namespace := s.Labels[namespaceLabel]
		s.Labels = maps.Clone(s.Labels)
		delete(s.Labels, namespaceLabel)
		switch {
		case s.Labels[clusterLabel] != "":
			return nil, false
		case namespace == "": // any pod
			all = append(all, PlainPeer{Namespace: new(Selector)})
		case namespace == own:
			all = append(all, PlainPeer{Pod: &s})
		default:
			all = append(all, PlainPeer{Namespace: &Selector{Labels: map[string]string{nameLabel: namespace}}, Pod: &s})
		}
	}
	return all, true
}

func plainPorts(groups []Ports) (all []PlainPort, fits bool) {
	if slices.ContainsFunc(groups, func(g Ports) bool { return len(g.Rules.DNS)+len(g.Rules.HTTP)+len(g.ServerNames) > 0 }) {
		return nil, false
	}
	for _, group := range groups {
		for _, p := range group.Ports {
			number, err := strconv.Atoi(p.Port)
			if err != nil {
				return nil, false
			}
			all = append(all, PlainPort{Port: number, Protocol: p.Protocol})
		}
	}
	return all, len(all) > 0
}
