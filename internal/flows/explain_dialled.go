package flows

import (
	"net/netip"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
)

// maxServices limits how many frontends an Explainer remembers.
const maxServices = 4096

// frontend is an address that a client has dialled.
type frontend struct {
	at       netip.AddrPort
	protocol uint8
	// mayBeNode says that the address may be that of a node, with a node port.
	mayBeNode bool
	// isBackend says that the address is that of the backend, which another node has chosen for a client outside.
	isBackend bool
}

// isRefusal reports whether the programs have refused a packet before they chose a backend. Its destination is then
// what the client has dialled.
func isRefusal(e *datapath.Event) bool {
	switch e.Reason {
	case abi.NoBackend, abi.OutsideRange, abi.NoService, abi.NATFull, abi.ConnectionLost:
		return e.Type == abi.EventDrop && e.Src.IsValid()
	}
	return false
}

// dialled returns the Service that the client of an event has asked for. The caller must hold x.mu.
func (x *Explainer) dialled(e *datapath.Event, tables *projections.Tables) Dialled {
	f := frontend{at: e.Dialled, protocol: e.Protocol, mayBeNode: true}
	switch {
	case f.at.IsValid():
	case e.Forwarded:
		f.at, f.isBackend = netip.AddrPortFrom(e.Dst, e.DstPort), true
	case !isRefusal(e) || e.Reason == abi.NoService:
		return Dialled{}
	default:
		f.at = netip.AddrPortFrom(e.Dst, e.DstPort)
		// The other reasons do not prove that the programs have found a frontend.
		f.mayBeNode = e.Reason == abi.NoBackend || e.Reason == abi.OutsideRange || isNode(tables, e.Dst)
	}
	service, known := x.services[f]
	if known {
		return service
	}
	if x.services == nil || len(x.services) >= maxServices {
		x.services = map[frontend]Dialled{}
	}
	x.services[f] = f.service(x.view)
	return x.services[f]
}

func isNode(tables *projections.Tables, a netip.Addr) bool {
	if tables == nil {
		return false
	}
	identity := projections.IdentityOf(tables.PeerOf(a), a)
	return identity == abi.IdentityHost || identity == abi.IdentityRemoteNode
}

// service searches in the same order as frontend_find() in bpf/include/nat/service.h.
func (f frontend) service(view fsm.View) Dialled {
	if f.isBackend {
		return onlyPublicService(view, f.at, f.protocol)
	}
	service, port, found := view.ServiceAt(f.at.Addr(), f.at.Port(), f.protocol)
	if !found && f.mayBeNode {
		everyNode := netip.IPv6Unspecified()
		if f.at.Addr().Is4() {
			everyNode = netip.IPv4Unspecified()
		}
		service, port, found = view.ServiceAt(everyNode, f.at.Port(), f.protocol)
	}
	if !found {
		return Dialled{}
	}
	return Dialled{Service: service.Ref.String(), Port: uint16(port.Port)}
}

// onlyPublicService returns the Service through which clients outside reach a backend. It is zero if there are several, since the
// frame does not say which one was dialled.
func onlyPublicService(view fsm.View, backend netip.AddrPort, protocol uint8) (only Dialled) {
	for x, port := range view.PortsLeadingTo(backend, protocol) {
		if port.NodePort == 0 && len(x.LoadBalancerIPs)+len(x.ExternalIPs) == 0 {
			continue
		}
		if only != (Dialled{}) {
			return Dialled{}
		}
		only = Dialled{Service: x.Ref.String(), Port: uint16(port.Port)}
	}
	return only
}
