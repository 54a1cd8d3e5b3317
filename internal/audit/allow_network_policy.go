package audit

import (
	"maps"
	"slices"
	"strconv"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// networkPolicy is Kubernetes' own kind. It is laid out to be short.
type networkPolicy struct {
	APIVersion string           `yaml:"apiVersion"`
	Kind       AllowKind        `yaml:"kind"`
	Metadata   suggest.Metadata `yaml:"metadata,flow"`
	Spec       struct {
		Subject suggest.Selector `yaml:"podSelector,flow"`
		// Without types, a policy is for ingress.
		Types   []string `yaml:"policyTypes,omitempty,flow"`
		Ingress []rule   `yaml:"ingress,omitempty"`
		Egress  []rule   `yaml:"egress,omitempty"`
	} `yaml:"spec"`
}

type rule struct {
	From  []peer        `yaml:"from,omitempty"`
	To    []peer        `yaml:"to,omitempty"`
	Ports []allowedPort `yaml:"ports,flow"`
}

type peer struct {
	Namespace *suggest.Selector `yaml:"namespaceSelector,omitempty,flow"`
	Pod       *suggest.Selector `yaml:"podSelector,omitempty,flow"`
	Block     map[string]string `yaml:"ipBlock,omitempty,flow"`
}

type allowedPort struct {
	Port     int    `yaml:"port"`
	Protocol string `yaml:"protocol"`
}

// nameLabel is the label that Kubernetes gives to each namespace.
const nameLabel = "kubernetes.io/metadata.name"

// networkPolicyOf converts a policy. It is false if that has entities, names, ICMP, requests or another cluster.
func networkPolicyOf(d document) (out networkPolicy, fits bool) {
	out.APIVersion, out.Kind = "networking.k8s.io/v1", NetworkPolicy
	out.Metadata, out.Spec.Subject = d.Metadata, d.Spec.Subject
	for _, r := range slices.Concat(d.Spec.Ingress, d.Spec.Egress) {
		peers, peersFit := peersOf(r, d.Metadata.Namespace)
		ports, portsFit := portsOf(r)
		switch {
		case !peersFit || !portsFit:
			return out, false
		case len(d.Spec.Ingress) > 0:
			out.Spec.Ingress = append(out.Spec.Ingress, rule{From: peers, Ports: ports})
		default:
			out.Spec.Types = []string{"Egress"}
			out.Spec.Egress = append(out.Spec.Egress, rule{To: peers, Ports: ports})
		}
	}
	return out, true
}

func peersOf(r suggest.Rule, own string) (all []peer, fits bool) {
	for _, cidr := range slices.Concat(r.FromCIDR, r.ToCIDR) {
		all = append(all, peer{Block: map[string]string{"cidr": cidr}})
	}
	for _, s := range slices.Concat(r.FromEndpoints, r.ToEndpoints) {
		if s.Labels[policy.KeyCluster] != "" {
			return nil, false
		}
		p := peer{Pod: &s}
		if namespace := s.Labels[policy.KeyNamespace]; namespace != own {
			p.Namespace = &suggest.Selector{Labels: map[string]string{nameLabel: namespace}}
		}
		s.Labels = maps.Clone(s.Labels)
		delete(s.Labels, policy.KeyNamespace)
		all = append(all, p)
	}
	return all, len(all) > 0 && len(r.FromEntities)+len(r.ToEntities)+len(r.ToFQDNs) == 0
}

func portsOf(r suggest.Rule) (all []allowedPort, fits bool) {
	for _, group := range r.ToPorts {
		if len(group.Rules.DNS)+len(group.Rules.HTTP)+len(group.ServerNames) > 0 {
			return nil, false
		}
		for _, p := range group.Ports {
			number, err := strconv.Atoi(p.Port)
			if err != nil {
				return nil, false
			}
			all = append(all, allowedPort{Port: number, Protocol: p.Protocol})
		}
	}
	return all, len(all) > 0 && len(r.ICMPs) == 0
}
