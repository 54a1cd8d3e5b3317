// Package clusterport says who may reach the cluster port of a node although the node's policies deny it.
package clusterport

import (
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// OpenFor returns why the port is open to every address at a Unix time, or "" if it is open only to nodes. It is open
// while somebody whose address is not known has the right to use it.
func OpenFor(view fsm.View, nowNS int64) string {
	for c := range view.Credentials() {
		switch {
		case c.ExpiresNS != 0 && c.ExpiresNS <= nowNS:
		case c.Kind == eventpb.CredentialKind_TOKEN:
			return "the token " + c.ID + " is valid"
		default:
			return "the certificate " + c.ID + " is valid"
		}
	}
	for c := range view.Conditions() {
		n, ok := view.Node(c.Node)
		if c.Dead && ok && !n.Left {
			return "node " + c.Node + " does not answer, and may have a new address"
		}
	}
	for c := range view.RemoteClusters() {
		if c.Silent || !hasNodesOf(view, c.Name) {
			return "cluster " + c.Name + " does not answer, and may have new addresses"
		}
	}
	return ""
}

func hasNodesOf(view fsm.View, cluster string) bool {
	for n := range view.AllNodes() {
		if n.Cluster() == cluster && !n.Left {
			return true
		}
	}
	return false
}

// IsNode reports whether an address belongs to a node other than self, of this cluster or of a connected one, as
// is_known_node() in bpf/include/policy/host_open.h does.
func IsNode(view fsm.View, self string, a netip.Addr) bool {
	knowsLocal := view.Corrected(fsm.CorrectionExactPeers) && (a.Is6() || !a.IsLinkLocalUnicast())
	inRange := func(r netip.Prefix) bool { return r.Contains(a) }
	for n := range view.AllNodes() {
		switch {
		case n.Name == self || n.Left:
		case n.Cluster() != "":
			if slices.Contains(n.Addresses, a) && !slices.ContainsFunc(n.EndpointCIDRs, inRange) {
				return true
			}
		case slices.Contains(n.Addresses, a), knowsLocal && slices.Contains(n.LocalAddresses, a):
			return true
		}
	}
	return false
}
