package policy

import "net/netip"

// DefaultNamed is the name of the cluster, namespace or service account if none is given.
//
// Deprecated: Use [DefaultName].
const DefaultNamed = DefaultName

// CIDRLabels returns the labels of an address range outside the cluster: reserved:world-ipv4 or reserved:world-ipv6.
//
// Deprecated: Use [ReservedLabels] with abi.IdentityWorldIPv4 or abi.IdentityWorldIPv6.
func CIDRLabels(ipv6 bool) Labels {
	if ipv6 {
		return ReservedLabels(identityWorldIPv6)
	}
	return ReservedLabels(identityWorldIPv4)
}

// MatchesCIDR reports whether e covers an address range outside the cluster. Only the range's family matters.
//
// Deprecated: Use [Entity.MatchesIdentity] with abi.IdentityWorldIPv4 or abi.IdentityWorldIPv6.
func (e Entity) MatchesCIDR(p netip.Prefix) bool {
	asIPv4 := e == EntityWorldIPv4 && p.Addr().Is4()
	asIPv6 := e == EntityWorldIPv6 && p.Addr().Is6()
	anyFamily := e == EntityAll || e == EntityWorld
	return anyFamily || asIPv4 || asIPv6
}

// IsName reports whether s selects a single name.
//
// Deprecated: Use [FQDNSelector.PB], which has either a name or a pattern.
func (s FQDNSelector) IsName() bool { return !s.isPattern && s.text != "" }

// Within yields the label and the values of each In requirement.
//
// Deprecated: Use [Selector.InRequirements].
func (s Selector) Within(yield func(source, key string, values []string) bool) {
	s.InRequirements(yield)
}
