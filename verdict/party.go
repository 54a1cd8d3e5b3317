package verdict

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

// Party is one end of a connection. At most one of Endpoint, Identity and Name is set. Addr
// may be set alone or together with Endpoint.
type Party struct {
	Endpoint *fsm.Endpoint
	// Addr is the party's address: of the endpoint if there is one, else of a node or of
	// the world.
	Addr netip.Addr
	// Identity is a reserved identity. It is for parties without an address.
	Identity uint32
	// Name is a DNS name in lower case, ending with a dot.
	Name string
}

// defaultNamespace is the namespace of an endpoint that is given without one.
const defaultNamespace = "default"

// reservedPrefix is the prefix of a party that is only known by its reserved identity.
const reservedPrefix = policy.SourceReserved + ":"

// ParseParty finds a party. s is NAMESPACE/NAME or NAME of an endpoint, an address,
// reserved:IDENTITY, or a DNS name, which must have a dot. The error is ErrParty if nobody
// has this name.
func ParseParty(view fsm.View, s string) (Party, error) {
	if addr, err := netip.ParseAddr(s); err == nil {
		return partyAt(view, addr.Unmap().WithZone("")), nil
	}
	if key, ok := strings.CutPrefix(s, reservedPrefix); ok {
		return reserved(key)
	}
	ref := fsm.ParseEndpointRef(s)
	if !strings.Contains(s, "/") {
		if strings.Contains(s, ".") {
			return dnsName(s)
		}
		ref.Namespace = defaultNamespace
	}
	e, ok := view.Endpoint(ref)
	if !ok {
		return Party{}, fmt.Errorf("endpoint %s: %w at revision %d", ref, ErrParty, view.Revision())
	}
	return Party{Endpoint: e}, nil
}

// partyAt returns the party that has an address.
func partyAt(view fsm.View, addr netip.Addr) Party {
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
	case p.Addr.IsValid():
		return p.Addr.String()
	case p.Name != "":
		return strings.TrimSuffix(p.Name, ".")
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

// ParsePort parses "NUMBER/PROTOCOL", such as "80/tcp". For ICMP and ICMPv6, the number is
// a type.
func ParsePort(s string) (protocol uint8, port uint16, err error) {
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
		return 0, 0, fmt.Errorf("port %q: give NUMBER/PROTOCOL: 1 to 65535 of tcp, udp or sctp, or a type of icmp or icmpv6", s)
	}
	return protocol, uint16(n), nil
}

var protocols = []uint8{policy.ProtoTCP, policy.ProtoUDP, policy.ProtoSCTP, policy.ProtoICMP, policy.ProtoICMPv6}
