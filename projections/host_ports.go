package projections

import (
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// A host port is a frontend at each address of its node (ADR 142). Other nodes have it for their own clients too, at the
// addresses that cannot move. So these clients keep their address and identity.

// hostFrontends returns the frontends of a changed host port that a node translates. own says that they are at the
// node itself.
func hostFrontends(v fsm.View, node string, c fsm.Change) (frontends []fsm.HostFrontend, own bool) {
	at, port, protocol := c.HostPort()
	self, _ := v.Node(node)
	other, _ := v.Node(at)
	if self == nil || other == nil {
		return nil, false
	}
	own = at == node
	return slices.DeleteFunc(v.HostFrontends(at, port, protocol), func(f fsm.HostFrontend) bool {
		a := f.At.Addr()
		// If the LocalAddresses of this node change, its tables are built from scratch.
		known := v.SharesHostPorts(other, a) && !slices.Contains(self.LocalAddresses, a)
		return !f.Served() || (!own && !known)
	}), own
}

// hostPortSet returns the id of the set with all endpoints that ask for a frontend. No service has an empty name.
func hostPortSet(f fsm.HostFrontend) uint64 {
	return setID(fsm.ServiceRef{}, f.At.String(), f.Protocol, f.At.Addr(), setAll)
}

func hostPortFrontendRows(v fsm.View, node string, c fsm.Change) (rows []Row[abi.FrontendKey, abi.FrontendValue]) {
	frontends, own := hostFrontends(v, node, c)
	for _, f := range frontends {
		row := Row[abi.FrontendKey, abi.FrontendValue]{
			Key:   abi.FrontendKey{Addr: abi.AddrFrom(f.At.Addr()), PortBE: portBE(f.At.Port()), Protocol: f.Protocol, Scope: abi.ScopeInside},
			Value: abi.FrontendValue{Set: hostPortSet(f), Flags: abi.FrontendHostPort},
			Cause: Cause{Events: []log.Revision{f.Claims[0].Endpoint.Created}},
		}
		rows = append(rows, row)
		if own && !f.At.Addr().IsLoopback() {
			row.Key.Scope = abi.ScopeOutside
			rows = append(rows, row)
		}
	}
	return rows
}

// hostPortBackendRows gives new connections to the first claim. The others keep their TCP connections.
func hostPortBackendRows(v fsm.View, node string, c fsm.Change) (rows []Row[abi.BackendKey, abi.BackendValue]) {
	frontends, own := hostFrontends(v, node, c)
	for _, f := range frontends {
		value := abi.BackendValue{Tier: tierUsable}
		if own {
			value.Flags = abi.BackendHere
		}
		for _, claim := range f.Claims {
			rows = append(rows, Row[abi.BackendKey, abi.BackendValue]{
				Key: abi.BackendKey{
					Set:      hostPortSet(f),
					Addr:     abi.AddrFrom(claim.Backend.Addr()),
					PortBE:   portBE(claim.ContainerPort),
					Protocol: f.Protocol,
				},
				Value: value,
				Cause: Cause{Events: []log.Revision{claim.Endpoint.Created}},
			})
			value.Tier = abi.TierKept
		}
	}
	return rows
}
