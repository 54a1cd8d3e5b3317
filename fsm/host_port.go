package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// MaxHostPorts is how many host ports an endpoint may have.
const MaxHostPorts = 1024

// hostPortLocalAddresses is how many of a node's LocalAddresses have the host ports for all addresses. Each one needs
// its own rows, and a node may have thousands.
const hostPortLocalAddresses = 64

// HostPort is a port of a node that leads to a port of one of its endpoints.
type HostPort struct {
	// Addr is an address of the node. The zero Addr means all of them, and an unspecified one all of its family.
	Addr                netip.Addr
	Protocol            uint8 // IP protocol number
	Port, ContainerPort uint16
}

// String returns the form of `varve endpoint add --publish`: "8080:80/tcp", or "[::1]:8080:80/tcp".
func (p HostPort) String() string {
	at := fmt.Sprint(p.Port)
	if p.Addr.IsValid() {
		at = netip.AddrPortFrom(p.Addr, p.Port).String()
	}
	return fmt.Sprintf("%s:%d/%s", at, p.ContainerPort, strings.ToLower(policy.ProtocolName(p.Protocol)))
}

// Covers reports whether the host port asks for an address of its node.
func (p HostPort) Covers(a netip.Addr) bool {
	return !p.Addr.IsValid() || p.Addr == a || p.Addr == unspecifiedLike(a)
}

// Event returns the host port as the log stores it.
func (p HostPort) Event() *eventpb.HostPort {
	return &eventpb.HostPort{
		Address:       p.Addr.AsSlice(),
		Protocol:      uint32(p.Protocol),
		Port:          uint32(p.Port),
		ContainerPort: uint32(p.ContainerPort),
	}
}

func unspecifiedLike(a netip.Addr) netip.Addr {
	if a.Is6() {
		return netip.IPv6Unspecified()
	}
	return netip.IPv4Unspecified()
}

// ParseHostPorts checks the host ports of an event, and keeps their order. The error names the field.
func ParseHostPorts(ports []*eventpb.HostPort) ([]HostPort, error) {
	if len(ports) > MaxHostPorts {
		return nil, fmt.Errorf("host_ports: got %d, at most %d are allowed; use fewer, or the host's network", len(ports), MaxHostPorts)
	}
	var out []HostPort
	for i, p := range ports {
		addr, ok := netip.AddrFromSlice(p.GetAddress())
		switch {
		case !ok && len(p.GetAddress()) > 0, addr.Is4In6():
			return nil, fmt.Errorf("host_ports[%d].address: want 4 bytes for IPv4, 16 for IPv6, or none", i)
		case !slices.Contains([]uint32{uint32(policy.ProtoTCP), uint32(policy.ProtoUDP), uint32(policy.ProtoSCTP)}, p.GetProtocol()):
			return nil, fmt.Errorf("host_ports[%d].protocol: %d; want TCP, UDP or SCTP", i, p.GetProtocol())
		case p.Port == 0 || p.Port > 65535:
			return nil, fmt.Errorf("host_ports[%d].port: %d; want 1 to 65535", i, p.Port)
		case p.ContainerPort == 0 || p.ContainerPort > 65535:
			return nil, fmt.Errorf("host_ports[%d].container_port: %d; want 1 to 65535", i, p.ContainerPort)
		}
		out = append(out, HostPort{addr, uint8(p.Protocol), uint16(p.Port), uint16(p.ContainerPort)})
	}
	return out, nil
}

// HostFrontend is an address and port of a node that endpoints ask for.
type HostFrontend struct {
	At       netip.AddrPort
	Protocol uint8
	// Claims has one element for each of these endpoints, the newest first. New connections go to that one.
	Claims []HostPortClaim
	// TakenBy is a service with the same frontend or node port. If it is set, no endpoint gets the frontend.
	TakenBy ServiceRef
}

// HostPortClaim is the first host port of an endpoint that covers a [HostFrontend].
type HostPortClaim struct {
	HostPort
	Endpoint *Endpoint
	Backend  netip.AddrPort
}

// Served reports whether the frontend leads to an endpoint.
func (f HostFrontend) Served() bool { return f.TakenBy == ServiceRef{} }

// HostFrontends returns the frontends that the endpoints of a node ask for at one port, sorted by address.
func (v View) HostFrontends(node string, port uint16, protocol uint8) []HostFrontend {
	t := v.tables()
	n, ok := lookup(t.nodes, node)
	if !ok {
		return nil
	}
	var claims []HostPortClaim
	for _, key := range t.hostPortsWith(hostPortKey(port, protocol) + node + keySep) {
		e, ok := lookup(t.endpoints, key)
		if !ok || e.NoInterface {
			continue
		}
		for _, p := range e.HostPorts {
			if p.Port == port && p.Protocol == protocol {
				claims = append(claims, HostPortClaim{HostPort: p, Endpoint: e})
			}
		}
	}
	slices.SortStableFunc(claims, func(a, b HostPortClaim) int { return cmp.Compare(b.Endpoint.ID, a.Endpoint.ID) })
	var out []HostFrontend
	for _, a := range hostPortAddresses(n, claims) {
		f := HostFrontend{At: netip.AddrPortFrom(a, port), Protocol: protocol, Claims: claimsAt(a, claims)}
		if len(f.Claims) > 0 {
			f.TakenBy = t.serviceClaiming(a, port, protocol)
			out = append(out, f)
		}
	}
	return out
}

// SharesHostPorts reports whether other nodes translate the host ports of n at an address, for their own clients. They
// must not if it can move to another machine before the log knows that.
func (v View) SharesHostPorts(n *Node, a netip.Addr) bool {
	isGateway := slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) })
	stays := isGateway || slices.Contains(n.TunnelAddresses, a)
	return slices.Contains(n.Addresses, a) && (stays || !v.Corrected(CorrectionFloatingHostPorts))
}

// hostPortAddresses returns the addresses of a node that the claims may get, sorted. No claim gets the address of
// another machine.
func hostPortAddresses(n *Node, claims []HostPortClaim) []netip.Addr {
	if len(claims) == 0 {
		return nil
	}
	loopback := []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}
	all := slices.Concat(loopback, n.Addresses, n.LocalAddresses[:min(len(n.LocalAddresses), hostPortLocalAddresses)])
	for _, c := range claims {
		if c.Addr.IsLoopback() || (c.Addr.IsValid() && slices.Contains(n.LocalAddresses, c.Addr)) {
			all = append(all, c.Addr)
		}
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// claimsAt returns the first claim of each endpoint that covers an address, with its Backend.
func claimsAt(a netip.Addr, claims []HostPortClaim) (found []HostPortClaim) {
	for _, c := range claims {
		own := c.Endpoint.IPv4
		if a.Is6() {
			own = c.Endpoint.IPv6
		}
		again := len(found) > 0 && found[len(found)-1].Endpoint == c.Endpoint
		if c.Covers(a) && own.IsValid() && !again {
			c.Backend = netip.AddrPortFrom(own, c.ContainerPort)
			found = append(found, c)
		}
	}
	return found
}

// serviceClaiming returns a service that claims an address and port of a node, also as a node port; zero if none does.
func (t *tables) serviceClaiming(a netip.Addr, port uint16, protocol uint8) ServiceRef {
	key, ok := t.firstClaim(a, port, protocol)
	if !ok {
		key, ok = t.firstClaim(unspecifiedLike(a), port, protocol)
	}
	if !ok {
		return ServiceRef{}
	}
	namespace, name, _ := strings.Cut(key, keySep)
	return ServiceRef{namespace, name}
}

// hostPortKey begins the keys of the index hostPorts. The node, keySep and the endpoint's key follow.
func hostPortKey(port uint16, protocol uint8) string {
	return string([]byte{byte(port >> 8), byte(port), protocol})
}

const hostPortKeyLen = 3

// hostPortsWith yields the entries of the index whose keys have a prefix: what changes with each, and its endpoint's key.
func (t *tables) hostPortsWith(prefix string) iter.Seq2[Change, string] {
	return func(yield func(Change, string) bool) {
		tree(t.hostPorts).Ascend(prefix, func(key, endpoint string) bool {
			node, _, _ := strings.Cut(key[hostPortKeyLen:], keySep)
			return strings.HasPrefix(key, prefix) && yield(Change{Kind: ChangeHostPort, name: node, within: key[:hostPortKeyLen]}, endpoint)
		})
	}
}

// hostPortRows yields each port of each node that endpoints ask for, once.
func (t *tables) hostPortRows(yield func(Change) bool) {
	var last Change
	for c := range t.hostPortsWith("") {
		if c != last && !yield(c) {
			return
		}
		last = c
	}
}

// indexHostPorts adds the host ports of an endpoint to the index, or removes them. It marks them as changed.
func (s *State) indexHostPorts(key string, e *Endpoint, add bool) {
	for _, p := range e.HostPorts {
		port := hostPortKey(p.Port, p.Protocol)
		if add {
			tree(s.hostPorts).Set(port+e.Node+keySep+key, key)
		} else {
			tree(s.hostPorts).Delete(port + e.Node + keySep + key)
		}
		s.note(Change{Kind: ChangeHostPort, name: e.Node, within: port})
	}
}

// noteHostPortsAt marks the host ports as changed that a frontend of a service may take or leave.
func (s *State) noteHostPortsAt(f Frontend) {
	for c := range s.hostPortsWith(hostPortKey(f.Port, f.Protocol)) {
		n, ok := lookup(s.nodes, c.name)
		if !ok {
			continue
		}
		if f.Addr.IsUnspecified() || slices.Contains(n.Addresses, f.Addr) || slices.Contains(n.LocalAddresses, f.Addr) {
			s.note(c)
		}
	}
}

// noteHostPortsOfNode marks the host ports of a node as changed, if its addresses differ from before.
func (s *State) noteHostPortsOfNode(before, now *Node) {
	if before == nil {
		return
	}
	sameAddresses := slices.Equal(before.Addresses, now.Addresses) && slices.Equal(before.LocalAddresses, now.LocalAddresses)
	sameRoles := slices.Equal(before.TunnelAddresses, now.TunnelAddresses) && slices.Equal(before.EndpointCIDRs, now.EndpointCIDRs)
	if sameAddresses && sameRoles {
		return
	}
	for c := range s.hostPortRows {
		if c.name == now.Name {
			s.note(c)
		}
	}
}
