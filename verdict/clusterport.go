package verdict

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// This file says who may reach the cluster port of a node although the node's policies deny it.

// OpenFor returns why the port is open to every address at a Unix time, or "" if it is open only to nodes. It is open
// while a token or a client's certificate is valid.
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
	return ""
}

// standard is the default number of the port.
const standard = 4747

// ClusterPortIs reports whether a TCP port is the default cluster port, or that of a node.
func ClusterPortIs(view fsm.View, port uint16) bool {
	suffix := ":" + strconv.Itoa(int(port))
	for n := range view.Nodes() {
		if strings.HasSuffix(n.PeerAddress, suffix) {
			return true
		}
	}
	return port == standard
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
