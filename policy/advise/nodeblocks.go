package advise

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// This file finds CIDRs in policies that were evidently meant for nodes, but match none.

// NodeBlockRemedy says how to make CIDRs match nodes.
const NodeBlockRemedy = "set the Helm value policyCIDRMatchMode=nodes, or --policy-cidr-match-mode=nodes on all agents"

// NodeBlock is a CIDR that has the address of a node.
type NodeBlock struct {
	Path    string // of its rule: "spec.egress[0]"
	Problem string
}

// NodeBlockFinder looks at the policies of one state.
type NodeBlockFinder struct {
	settings  policy.Settings
	nodes     []nodeAddress // by address
	several   bool          // there is more than one node
	nodePorts []uint16
}

type nodeAddress struct {
	addr netip.Addr
	node string
}

// Well-known TCP ports.
const (
	httpsPort     = 443 // an API server may have it, but a rule for it may as well be for the internet
	apiServerPort = 6443
	webhookPort   = 9443 // the default of controller-runtime
	kubeletPort   = 10250
)

// The widest prefixes that count as the network of the nodes, and not as all of a site.
const (
	widestIPv4 = 16
	widestIPv6 = 48
)

// NewNodeBlockFinder returns a Finder. It finds nothing in rules whose CIDRs match nodes.
func NewNodeBlockFinder(view fsm.View) *NodeBlockFinder {
	f := &NodeBlockFinder{settings: view.PolicySettings().Settings, nodePorts: []uint16{apiServerPort, webhookPort, kubeletPort}}
	if f.settings.CIDRsMatchNodes {
		return f
	}
	for n := range view.Nodes() {
		if !n.Left {
			f.add(n)
		}
	}
	slices.SortFunc(f.nodes, func(a, b nodeAddress) int { return a.addr.Compare(b.addr) })
	for l, b := range view.APIServers() {
		for _, p := range l.PortsOf(b) {
			if p.Port != httpsPort {
				f.nodePorts = append(f.nodePorts, p.Port)
			}
		}
	}
	return f
}

func (f *NodeBlockFinder) add(n *fsm.Node) {
	f.several = f.several || len(f.nodes) > 0
	for _, a := range n.Addresses {
		isGateway := slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) })
		if !isGateway { // a block with the pods' range was meant for pods
			f.nodes = append(f.nodes, nodeAddress{a, n.Name})
		}
	}
}

// In returns the first such CIDR of each rule of a policy.
func (f *NodeBlockFinder) In(p *policy.Policy) (found []NodeBlock) {
	for i := range p.Specs {
		spec := &p.Specs[i]
		at := "spec"
		if len(p.Specs) > 1 {
			at = fmt.Sprintf("specs[%d]", i)
		}
		for j := range spec.Rules {
			r := &spec.Rules[j]
			if f.settings.MatchNodes(p.Ref.Kind, r.Section) {
				continue
			}
			if problem := f.problemOf(spec, r); problem != "" {
				found = append(found, NodeBlock{fmt.Sprintf("%s.%s[%d]", at, r.Section, r.Index), problem})
			}
		}
	}
	return found
}

func (f *NodeBlockFinder) problemOf(spec *policy.Spec, r *policy.Rule) string {
	onlyOwnNode := !f.several && r.Section == policy.SectionIngress // which is always let in
	if onlyOwnNode {
		return ""
	}
	for i := range r.Peers {
		p := &r.Peers[i]
		if !p.CIDR.IsValid() || (!isNarrow(p.CIDR) && !f.hasNodePort(r)) {
			continue
		}
		if n, ok := f.firstIn(p); ok && !namesNodes(spec, r.Section) {
			return fmt.Sprintf("%s has the address of node %s, but the CIDRs of this rule match no nodes", p.CIDR, n.node)
		}
	}
	return ""
}

func isNarrow(p netip.Prefix) bool {
	if p.Addr().Is4() {
		return p.Bits() >= widestIPv4
	}
	return p.Bits() >= widestIPv6
}

// hasNodePort reports whether a rule names a port of the control plane, of a kubelet, or of a webhook.
func (f *NodeBlockFinder) hasNodePort(r *policy.Rule) bool {
	return slices.ContainsFunc(r.Ports, func(p policy.Port) bool {
		return p.Protocol == policy.ProtoTCP && p.First == p.Last && slices.Contains(f.nodePorts, p.First)
	})
}

func (f *NodeBlockFinder) firstIn(p *policy.Peer) (nodeAddress, bool) {
	first, _ := slices.BinarySearchFunc(f.nodes, p.CIDR.Addr(), func(n nodeAddress, a netip.Addr) int { return n.addr.Compare(a) })
	for _, n := range f.nodes[first:] {
		if !p.CIDR.Contains(n.addr) {
			break
		}
		if !slices.ContainsFunc(p.Except, func(e netip.Prefix) bool { return e.Contains(n.addr) }) {
			return n, true
		}
	}
	return nodeAddress{}, false
}

// namesNodes reports whether a section also has a rule for nodes, so that its author knows the difference.
func namesNodes(spec *policy.Spec, section policy.Section) bool {
	isNodes := func(p policy.Peer) bool {
		isNodeEntity := p.Entity == policy.EntityRemoteNode || p.Entity == policy.EntityKubeAPIServer
		return p.Nodes != nil || isNodeEntity || p.Entity.MatchesPods()
	}
	return slices.ContainsFunc(spec.Rules, func(r policy.Rule) bool {
		coversAll := r.AnyPeer && r.AllPorts
		return r.Section == section && (coversAll || slices.ContainsFunc(r.Peers, isNodes))
	})
}
