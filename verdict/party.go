package verdict

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Party is one end of a connection. At most one of Endpoint, Node, Identity and Name is set. Addr
// may be set alone, or together with Endpoint or Node.
type Party struct {
	Endpoint *fsm.Endpoint
	// Addr is the party's address: of the endpoint if there is one, else of a node or of
	// the world.
	Addr netip.Addr
	// Identity is a reserved identity. It is for parties without an address.
	Identity uint32
	// Name is a DNS name in lower case, ending with a dot.
	Name string
	// Node is a node that was given by its name.
	Node *fsm.Node
	// Service is a service, which need not exist. It is set alone, or with a Name that has the form of a service's name.
	Service fsm.ServiceRef

	spelling spelling // of Name
	dialled  string   // Name without the search domain that was added; "" if none was
}

// IsService reports whether the party is a service that was given by its name or DNS name.
func (p Party) IsService() bool { return p.Service != fsm.ServiceRef{} }

// The prefixes of a service's and a node's name.
const (
	servicePrefix = "service:"
	nodePrefix    = "node:"
)

// defaultNamespace is the namespace of an endpoint that is given without one.
const defaultNamespace = "default"

// reservedPrefix is the prefix of a party that is only known by its reserved identity.
const reservedPrefix = policy.SourceReserved + ":"

// ParseParty finds a party. s is NAMESPACE/NAME or NAME of an endpoint, node:NAME, service:[NAMESPACE/]NAME,
// an address, reserved:IDENTITY, or a DNS name, which must have a dot. A NAME that no endpoint has may also be a
// node's. The error is ErrParty if nobody has this name. Only [Reach] checks whether a service exists.
func ParseParty(view fsm.View, s string) (Party, error) {
	if addr, err := netip.ParseAddr(s); err == nil {
		return partyAt(view, addr.Unmap().WithZone("")), nil
	}
	if key, ok := strings.CutPrefix(s, reservedPrefix); ok {
		return reserved(key)
	}
	if name, ok := strings.CutPrefix(s, servicePrefix); ok {
		return serviceParty(name)
	}
	name, onlyNode := strings.CutPrefix(s, nodePrefix)
	node, isNode := view.Node(name)
	if isNode = isNode && !node.Left; onlyNode && !isNode {
		return Party{}, fmt.Errorf("node %s: %w at revision %d", name, ErrParty, view.Revision())
	}
	if onlyNode {
		return Party{Node: node}, nil
	}
	ref := fsm.ParseEndpointRef(s)
	if !strings.Contains(s, "/") {
		if strings.Contains(s, ".") {
			return dnsName(s)
		}
		ref.Namespace = defaultNamespace
	}
	e, ok := view.Endpoint(ref)
	if !ok && isNode {
		return Party{Node: node}, nil
	}
	if !ok {
		return Party{}, fmt.Errorf("endpoint %s: %w at revision %d", ref, ErrParty, view.Revision())
	}
	return Party{Endpoint: e}, nil
}

func serviceParty(s string) (Party, error) {
	namespace, name, qualified := strings.Cut(s, "/")
	if !qualified {
		namespace, name = defaultNamespace, s
	}
	if namespace == "" || name == "" {
		return Party{}, fmt.Errorf("%q: %w; give %sNAME or %[3]sNAMESPACE/NAME", servicePrefix+s, ErrParty, servicePrefix)
	}
	return Party{Service: fsm.ServiceRef{Namespace: namespace, Name: name}}, nil
}

// checkClient returns an error if the party cannot open connections.
func (p Party) checkClient() error {
	switch {
	case p.Name != "":
		return fmt.Errorf("from %s: %w; a connection cannot come from a DNS name; give an address", p, ErrParty)
	case p.IsService():
		return fmt.Errorf("from %s: %w; a connection cannot come from a service; give one of its backends", p, ErrParty)
	}
	return nil
}

// ofNodeAt gives a node that was named the address that it uses in a connection. Other parties stay as they are.
func (p Party) ofNodeAt(addr netip.Addr) Party {
	if p.Node != nil {
		p.Addr = addr
	}
	return p
}

// PartyAt returns the party that has an address in a View.
func PartyAt(view fsm.View, addr netip.Addr) Party { return partyAt(view, addr) }

// partyAt returns the party that has an address.
func partyAt(view fsm.View, addr netip.Addr) Party {
	if e, ok := view.EndpointAt(addr); ok {
		return Party{Endpoint: e, Addr: addr}
	}
	for e := range view.AllEndpoints() {
		if e.IPv4 == addr || e.IPv6 == addr {
			return Party{Endpoint: e, Addr: addr}
		}
	}
	return Party{Addr: addr}
}

func reserved(key string) (Party, error) {
	for id := uint32(1); policy.ReservedLabels(id) != nil; id++ {
		if policy.ReservedLabels(id)[0].Key == key {
			return Party{Identity: id}, nil
		}
	}
	var known []string
	for id := uint32(1); policy.ReservedLabels(id) != nil; id++ {
		known = append(known, policy.ReservedLabels(id)[0].Key)
	}
	return Party{}, fmt.Errorf("identity %s%s: %w; known identities are %s", reservedPrefix, key, ErrParty, strings.Join(known, ", "))
}

// String returns the party as people write it.
func (p Party) String() string {
	switch {
	case p.Endpoint != nil:
		return p.Endpoint.Ref.String()
	case p.Node != nil:
		return nodePrefix + p.Node.Name
	case p.Addr.IsValid():
		return p.Addr.String()
	case p.Name != "":
		return strings.TrimSuffix(p.Name, ".")
	case p.IsService():
		return servicePrefix + p.Service.String()
	}
	if labels := policy.ReservedLabels(p.Identity); labels != nil {
		return reservedPrefix + labels[0].Key
	}
	return fmt.Sprintf("identity %d", p.Identity)
}

// address returns the party's address of one family. A party that is only known by its
// identity can use both families, but has no address.
func (p Party) address(v6 bool) (addr netip.Addr, ok bool) {
	switch {
	case p.Addr.IsValid():
		addr = p.Addr
	case p.Node != nil:
		addr = addressOfNode(p.Node, v6)
	case p.Identity == abi.IdentityWorldIPv4:
		return addr, !v6
	case p.Identity == abi.IdentityWorldIPv6:
		return addr, v6
	case p.Endpoint == nil:
		return addr, true
	case v6:
		addr = p.Endpoint.IPv6
	default:
		addr = p.Endpoint.IPv4
	}
	return addr, addr.IsValid() && addr.Is6() == v6
}

// addressOfNode returns the address of one family by which other machines know a node; the zero Addr if it has none.
// That is the gateway of its containers only if there is no other.
func addressOfNode(n *fsm.Node, v6 bool) (gateway netip.Addr) {
	for _, a := range slices.Concat(n.TunnelAddresses, n.Addresses) {
		switch {
		case a.Is6() != v6 || !slices.Contains(n.Addresses, a):
		case !slices.ContainsFunc(n.EndpointCIDRs, func(p netip.Prefix) bool { return p.Contains(a) }):
			return a
		case !gateway.IsValid():
			gateway = a
		}
	}
	return gateway
}

// ParsePort parses "NUMBER/PROTOCOL", such as "80/tcp". For ICMP and ICMPv6, the number is
// a type. A protocol without ports is a name such as "gre", or a number such as "47/ip"; its port is 0.
func ParsePort(s string) (protocol uint8, port uint16, err error) {
	if protocol, ok := policy.ParsePortless(s); ok {
		return protocol, 0, nil
	}
	digits, name, _ := strings.Cut(s, "/")
	for _, p := range protocols {
		if strings.EqualFold(name, policy.ProtocolName(p)) {
			protocol = p
		}
	}
	least, most := uint64(1), uint64(65535)
	if protocol == policy.ProtoICMP || protocol == policy.ProtoICMPv6 {
		least, most = 0, 255
	}
	n, err := strconv.ParseUint(digits, 10, 16)
	if protocol == 0 || err != nil || n < least || n > most {
		return 0, 0, fmt.Errorf("port %q: give NUMBER/PROTOCOL: 1 to 65535 of tcp, udp or sctp, or a type of icmp or icmpv6; "+
			"or a protocol without ports, such as gre or 47/ip", s)
	}
	return protocol, uint16(n), nil
}

var protocols = []uint8{policy.ProtoTCP, policy.ProtoUDP, policy.ProtoSCTP, policy.ProtoICMP, policy.ProtoICMPv6}
