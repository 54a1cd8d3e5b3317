package projections

import (
	"crypto/sha256"
	"net/netip"
	"slices"
	"strconv"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
)

// Tiers of backends. A new connection goes to a backend in the lowest tier that has any.
const (
	tierNode     uint8 = iota // its topology hints name this node
	tierZone                  // its topology hints name this node's zone
	tierUsable                // any other usable backend
	tierDraining              // it is terminating, but still answers

	// These are for global services: backends that get connections only if the preferred
	// clusters have none.
	tierStandby        // of a cluster that is not preferred
	tierDrainingGlobal // like tierDraining

	tierSilent = abi.TierSilent // of a cluster that does not answer
)

// setKind tells apart the sets of backends of one port.
type setKind byte

const (
	setAll      setKind = iota
	setHere             // only backends on this node
	setUnhinted         // all, without topology hints, so that every node chooses the same one for a flow
)

// returnsDirectly reports whether a node uses direct server return for the ports of a service that have a protocol.
func returnsDirectly(v fsm.View, self *fsm.Node, x *fsm.Service, protocol uint8) bool {
	return self != nil && v.Corrected(fsm.CorrectionDirectServerReturn) && vip.ReturnsDirectly(self.LBMode, x.Set, protocol)
}

// outsideKind returns which set clients from outside use. here says that a traffic policy allows only this node's backends.
func outsideKind(v fsm.View, self *fsm.Node, x *fsm.Service, protocol uint8, here bool) setKind {
	switch {
	case here:
		return setHere
	case returnsDirectly(v, self, x, protocol) && v.Hinted(x.Ref) != fsm.Hinted{}:
		return setUnhinted
	}
	return setAll
}

// setID returns the id of a set of backends: those of one port of a service, with addresses
// of the family of a.
func setID(service fsm.ServiceRef, port string, protocol uint8, a netip.Addr, kind setKind) uint64 {
	name := append([]byte(service.Namespace+"\x00"+service.Name+"\x00"+port+"\x00"), protocol, byte(a.BitLen()))
	if kind != setAll {
		name = append(name, byte(kind))
	}
	sum := sha256.Sum256(name)
	return le.Uint64(sum[:])
}

// backendTier returns the tier of a backend for clients on a node.
func backendTier(v fsm.View, self *fsm.Node, x *fsm.Service, l *fsm.BackendList, b *fsm.Backend, kind setKind) uint8 {
	remote := l.Cluster() != ""
	if remote && (b.Usable() || b.Draining()) {
		if cluster, ok := v.RemoteCluster(l.Cluster()); ok && cluster.Silent {
			return tierSilent
		}
	}
	prefers := ""
	if v.IsMeshed() {
		prefers = x.ClusterAffinity()
	}
	switch {
	case b.Draining() && x.Global() && v.IsMeshed():
		return tierDrainingGlobal
	case b.Draining():
		return tierDraining
	case !b.Usable() || isPrivate(v, b) && !b.IsOn(self.Name):
		return abi.TierKept
	case kind == setHere:
		return tierUsable
	}
	if prefers == "local" && remote || prefers == "remote" && !remote {
		return tierStandby
	}
	hinted := v.Hinted(x.Ref)
	switch {
	case kind == setUnhinted:
	case hinted.Nodes && slices.Contains(b.ForNodes, self.Name):
		return tierNode
	case hinted.Zones && self.Zone != "" && slices.Contains(b.ForZones, self.Zone):
		return tierZone
	}
	return tierUsable
}

// isPrivate reports whether the backend is an endpoint that only its own node can reach.
func isPrivate(v fsm.View, b *fsm.Backend) bool {
	if b.Name == "" || b.List.Cluster() != "" {
		return false
	}
	e, ok := v.Endpoint(fsm.EndpointRef{Namespace: b.List.Namespace, Name: b.Name})
	return ok && e.Private()
}

// backendFlags says where a backend is, seen from a node.
func backendFlags(v fsm.View, self *fsm.Node, b *fsm.Backend) (flags uint8) {
	on := self
	if b.Node != "" && !b.IsOn(self.Name) || b.List.Cluster() != "" {
		on, _ = v.Node(b.Node)
	} else if b.Node != "" || slices.Contains(self.Addresses, b.Addr) ||
		slices.ContainsFunc(self.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(b.Addr) }) {
		flags = abi.BackendHere
	}
	if on != nil && slices.Contains(on.Addresses, b.Addr) {
		flags |= abi.BackendHost
	}
	return flags
}

// needsSourceRange reports whether only clients from certain ranges may reach a frontend from
// outside.
func needsSourceRange(v fsm.View, x *fsm.Service, kind fsm.FrontendKind) bool {
	return len(x.SourceRanges) > 0 && (kind == fsm.FrontendLoadBalancer || kind == fsm.FrontendExternal && v.Corrected(fsm.CorrectionServiceLimits))
}

func portBE(p uint16) [2]byte { return [2]byte{byte(p >> 8), byte(p)} }

func portText(be [2]byte) string { return strconv.Itoa(int(be[0])<<8 | int(be[1])) }
