package gentiers

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/reference"
	"github.com/varve-net/varve/policy"
)

// world are addresses outside of the cluster.
var world = []string{"8.8.8.8", "192.0.2.129", "10.9.9.9", "2001:db8:8000::1", "2606::1"}

// Reference returns the policies as package reference needs them.
func (c *Cluster) Reference() *reference.Cluster {
	view := c.State.View()
	out := &reference.Cluster{Namespaces: map[string]map[string]string{}}
	for n := range view.Namespaces() {
		out.Namespaces[n.Name] = map[string]string{namespaceNameLabel: n.Name}
		maps.Copy(out.Namespaces[n.Name], n.Labels)
	}
	for p := range view.Policies() {
		switch tiered, err := reference.ReadTiered(c.manifests[p.Ref]); {
		case err != nil:
			c.t.Fatal(err)
		case tiered != nil:
			out.Tiered = append(out.Tiered, tiered)
		default:
			out.Middle = append(out.Middle, p)
		}
	}
	return out
}

// Probe is a connection of a pod, with the pod's own address in the packet.
type Probe struct {
	reference.Connection
	Own netip.Addr
}

// String describes the probe, for the message of a failure.
func (p Probe) String() string {
	return fmt.Sprintf("%s of %s, peer %s %v, port %d/%s",
		p.Direction, p.Subject.Endpoint.Ref, p.Addr, p.Other.Names, p.Port, policy.ProtocolName(p.Protocol))
}

// Probes returns connections in both directions between the pods of a node and all kinds of peers, at a few ports.
func (c *Cluster) Probes(node string) (out []Probe) {
	type port struct {
		protocol uint8
		number   uint16
	}
	t, view := c.t, c.State.View()
	ports := []port{{policy.ProtoTCP, 80}, {policy.ProtoUDP, 53}, {policy.ProtoICMP, 8}}
	for range 3 {
		ports = append(ports, port{
			oneOf[uint8](t, "protocol", 6, 17, 132), oneOf[uint16](t, "port", 81, 80, 53, 1, 52, 82, 127, 128, 129, 65535),
		})
	}
	peers := c.peers(node)
	for e := range view.Endpoints() {
		if e.Node != node {
			continue
		}
		for _, p := range peers {
			p.Subject, p.Enforcement, p.Own = party(view, e), view.Enforcement(node), e.IPv4
			if p.Addr.Is6() {
				p.Own = e.IPv6
			}
			for _, at := range ports {
				p.Protocol, p.Port = at.protocol, at.number
				if at.protocol == policy.ProtoICMP && p.Addr.Is6() {
					p.Protocol, p.Port = policy.ProtoICMPv6, 128
				}
				for _, p.Direction = range []policy.Direction{policy.Egress, policy.Ingress} {
					if p.Other.Endpoint != e && (p.Direction == policy.Egress || p.Other.Names == nil) {
						out = append(out, p)
					}
				}
			}
		}
	}
	return out
}

func party(view fsm.View, e *fsm.Endpoint) reference.Party {
	id, _ := view.Identity(e.Identity)
	return reference.Party{Endpoint: e, Labels: id.Labels}
}

// peers returns the other ends of connections as a node sees them. The probes have only Other and Addr.
func (c *Cluster) peers(node string) (out []Probe) {
	view := c.State.View()
	add := func(p reference.Party, addrs ...netip.Addr) {
		if p.Reserved != 0 {
			p.Labels = policy.ReservedLabels(p.Reserved)
		}
		for _, a := range addrs {
			out = append(out, Probe{Connection: reference.Connection{Other: p, Addr: a}})
		}
	}
	for e := range view.Endpoints() {
		add(party(view, e), e.IPv4, e.IPv6)
	}
	for n := range view.Nodes() {
		identity := abi.IdentityRemoteNode
		switch {
		case n.Left:
			continue
		case n.Name == node:
			identity = abi.IdentityHost
			add(reference.Party{Reserved: identity, APIServer: n.KubeAPIServer, Local: localAddress}, localAddress)
		case n.KubeAPIServer:
			identity = abi.IdentityKubeAPIServer
		}
		add(reference.Party{Reserved: identity, APIServer: n.KubeAPIServer, Node: n}, n.Addresses...)
		for _, r := range n.EndpointCIDRs {
			if unassigned := r.Addr().AsSlice(); n.Name != node {
				unassigned[len(unassigned)-1] = 200
				a, _ := netip.AddrFromSlice(unassigned)
				add(reference.Party{Reserved: abi.IdentityUnmanaged}, a)
			}
		}
	}
	for _, s := range world {
		add(reference.Outside(netip.MustParseAddr(s)), netip.MustParseAddr(s))
	}
	// Names are learned for addresses of the world, and for one in the cluster, where they open nothing.
	for _, p := range slices.Concat(out[:1], out[len(out)-len(world):]) {
		p.Other.Names = someOf(c.t, "learned", dnsNames)
		out = append(out, p)
	}
	return out
}
