package projections

import (
	"fmt"
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/policy"
)

// IdentityOf returns the identity of a peer. For a CIDR it is the world of its family.
func IdentityOf(peer uint64, addr netip.Addr) uint32 {
	switch {
	case peer&abi.PeerCIDR == 0:
		return uint32(peer)
	case addr.Is4():
		return abi.IdentityWorldIPv4
	default:
		return abi.IdentityWorldIPv6
	}
}

// PeerName returns the name of a peer that is not an endpoint: a reserved identity, or a range that rules name. With
// nil Tables, ranges have no name.
func (t *Tables) PeerName(peer uint64) string {
	if peer&abi.PeerCIDR != 0 {
		if t != nil && t.Names[peer] != "" {
			return t.Names[peer]
		}
		return "cidr"
	}
	id := uint32(peer)
	if id == abi.IdentityOtherCluster {
		return string(policy.EntityClusterMesh)
	}
	if id < abi.IdentityFirstDynamic {
		if labels := policy.ReservedLabels(id); len(labels) > 0 {
			return labels[0].Key
		}
		return ""
	}
	return fmt.Sprintf("identity %d", id)
}
