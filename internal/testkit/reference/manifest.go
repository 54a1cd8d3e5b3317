package reference

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Tiered is a ClusterNetworkPolicy, an AdminNetworkPolicy or a BaselineAdminNetworkPolicy. It has the fields of
// sigs.k8s.io/network-policy-api, and owes nothing to the parser of package policy.
type Tiered struct {
	Kind     string
	Metadata struct {
		Name        string
		Annotations map[string]string
	}
	Spec struct {
		Tier            string
		Priority        int
		Subject         peer
		Ingress, Egress []rule
	}
}

// tieredKinds are the kinds and their abbreviations, in the order in which they are tried if priority and name are equal.
var tieredKinds = [2][]string{{"ClusterNetworkPolicy", "AdminNetworkPolicy", "BaselineAdminNetworkPolicy"}, {"clnp", "anp", "banp"}}

// ReadTiered reads a valid manifest in JSON. It returns nil if the manifest has another kind.
func ReadTiered(manifest []byte) (*Tiered, error) {
	var head struct{ Kind string }
	if err := json.Unmarshal(manifest, &head); err != nil || !slices.Contains(tieredKinds[0], head.Kind) {
		return nil, err
	}
	p := new(Tiered)
	if err := json.Unmarshal(manifest, p); err != nil {
		return nil, fmt.Errorf("%s: %w", head.Kind, err)
	}
	switch p.Kind {
	case "AdminNetworkPolicy":
		p.Spec.Tier = Admin
	case "BaselineAdminNetworkPolicy":
		p.Spec.Tier, p.Spec.Priority = Baseline, 1000
	}
	return p, nil
}

func (p *Tiered) kind() int { return slices.Index(tieredKinds[0], p.Kind) }

func (p *Tiered) audit() bool {
	return p.Metadata.Annotations["policy.varve.net/audit-mode"] == "Enabled"
}

func (p *Tiered) compare(o *Tiered) int {
	return cmp.Or(p.Spec.Priority-o.Spec.Priority, strings.Compare(p.Metadata.Name, o.Metadata.Name), p.kind()-o.kind())
}

type rule struct {
	Name, Action string
	From, To     []peer
	Protocols    []protocol
	Ports        []oldPort
}

type peer struct {
	Namespaces, Nodes *selector
	Pods              *struct{ NamespaceSelector, PodSelector selector }
	Networks          []netip.Prefix
	DomainNames       []string
}

func (p peer) unknown() bool {
	hasSelector := p.Namespaces != nil || p.Nodes != nil || p.Pods != nil
	return !hasSelector && p.Networks == nil && p.DomainNames == nil
}

type protocol struct {
	TCP, UDP, SCTP *struct {
		DestinationPort struct {
			Number uint16
			Range  struct{ Start, End uint16 }
		}
	}
	DestinationNamedPort string
}

// oldPort is what the predecessors have in place of a protocol.
type oldPort struct {
	PortNumber, PortRange *struct {
		Protocol         string
		Port, Start, End uint16
	}
	NamedPort string
}

type selector struct {
	MatchLabels      map[string]string
	MatchExpressions []struct {
		Key, Operator string
		Values        []string
	}
}

func (s *selector) matches(labels map[string]string) bool {
	for k, want := range s.MatchLabels {
		if v, ok := labels[k]; !ok || v != want {
			return false
		}
	}
	for _, e := range s.MatchExpressions {
		v, exists := labels[e.Key]
		in := exists && slices.Contains(e.Values, v)
		if !map[string]bool{"In": in, "NotIn": !in, "Exists": exists, "DoesNotExist": !exists}[e.Operator] {
			return false
		}
	}
	return true
}
