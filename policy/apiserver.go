package policy

import (
	"net/netip"
	"slices"
)

// APIServer describes the Service default/kubernetes, whose backends belong to the entity kube-apiserver.
type APIServer struct {
	Backends   []netip.Addr
	ClusterIPs []netip.Addr
	Ports      []APIServerPort
	// InCluster says that the backends also belong to the entity cluster, and have the label reserved:kube-apiserver.
	InCluster bool
}

// APIServerPort is a port of the service, with the port of backends to which it leads.
type APIServerPort struct {
	Protocol         uint8 // IP protocol number
	Service, Backend uint16
}

// DependsOnAPIServer reports whether [Policy.WithAPIServer] may change the policy.
func (p *Policy) DependsOnAPIServer() bool {
	depends := func(r Rule) bool { return APIServer{InCluster: true}.isNamedBy(r) || r.HasNodeRanges() }
	return slices.ContainsFunc(p.Specs, func(s Spec) bool { return slices.ContainsFunc(s.Rules, depends) })
}

func (a APIServer) isNamedBy(r Rule) bool {
	return slices.ContainsFunc(r.Peers, func(p Peer) bool { return p.Entity == EntityKubeAPIServer || (a.InCluster && p.ImpliesAPIServer()) })
}

// ImpliesAPIServer reports whether the peer covers an API server outside the nodes, although it is not the entity kube-apiserver.
func (p *Peer) ImpliesAPIServer() bool {
	if p.Selector != nil {
		return p.Selector.AsksFor(EntityKubeAPIServer)
	}
	return p.Entity == EntityCluster || p.Entity == EntityClusterMesh
}

// WithAPIServer returns the policy with the backends' addresses in each rule for the API server. They are
// ranges, so they still match every other rule that matched them. [Policy.Resolve] undoes it.
//
// Where kube-proxy serves the service, it translates a packet after egress policy has seen it. So each egress rule
// is followed by one with the same index, for the service's own addresses and ports. So is one whose [NodeRanges] have
// all backends.
func (p *Policy) WithAPIServer(a APIServer) *Policy {
	concerns := func(r Rule) bool { return a.isNamedBy(r) || slices.ContainsFunc(r.Peers, a.isWithin) }
	if len(a.Backends) == 0 || !slices.ContainsFunc(p.Specs, func(s Spec) bool { return slices.ContainsFunc(s.Rules, concerns) }) {
		return p
	}
	out := p.editable()
	for i := range out.Specs {
		var rules []Rule
		for _, r := range out.Specs[i].Rules {
			if a.isNamedBy(r) {
				r.Peers = slices.Concat(r.Peers, peersAt(a.Backends))
			}
			rules = append(rules, r)
			if ports := a.servicePorts(&r); concerns(r) && r.Section.Direction() == Egress && len(ports) > 0 {
				rules = append(rules, Rule{Section: r.Section, Index: r.Index, Peers: peersAt(a.ClusterIPs), Ports: ports})
			}
		}
		out.Specs[i].Rules = rules
	}
	return out
}

// isWithin reports whether a peer has ranges of nodes that contain all backends.
func (a APIServer) isWithin(p Peer) bool {
	return p.NodeRanges != nil && !slices.ContainsFunc(peersAt(a.Backends), func(b Peer) bool { return !p.NodeRanges.Contains(b.CIDR) })
}

// servicePorts returns the ports of the service that lead to ports of a rule.
func (a APIServer) servicePorts(r *Rule) (ports []Port) {
	for _, p := range a.Ports {
		if r.AllPorts {
			ports = append(ports, Port{Protocol: p.Protocol, First: p.Service, Last: p.Service})
		}
		for _, port := range r.Ports {
			inRange := port.First <= p.Backend && p.Backend <= port.Last
			if port.Name == "" && port.Protocol == p.Protocol && inRange {
				port.First, port.Last = p.Service, p.Service
				ports = append(ports, port)
			}
		}
	}
	return slices.Compact(ports)
}

func peersAt(addrs []netip.Addr) []Peer {
	peers := make([]Peer, len(addrs))
	for i, a := range addrs {
		peers[i].CIDR = netip.PrefixFrom(a, a.BitLen())
	}
	return peers
}
