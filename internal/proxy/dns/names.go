package dns

import (
	"cmp"
	"net/netip"
	"slices"
)

// Name is a name that an endpoint has asked for, for the API.
type Name struct {
	Namespace string
	Endpoint  string
	Name      string
	Addresses []NameAddress // ascending
	Chain     []string
	// Selected says whether a rule opens the addresses of this name.
	Selected bool
}

// NameAddress is an address of a Name.
type NameAddress struct {
	Addr          netip.Addr
	ExpiresUnixNS int64
}

// NameFilter limits what Names lists; the zero value means all.
type NameFilter struct {
	Namespace, Endpoint string
	// If Addr is set, only this address is listed, with its names.
	Addr netip.Addr
}

// Names lists the known names, sorted by endpoint and name.
func (p *Proxy) Names(filter NameFilter) []Name {
	k := p.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock()
	var out []Name
	inUse := map[[2]string]bool{}
	for key := range k.rules.Load().byKey {
		inUse[[2]string{key.namespace, key.name}] = true
	}
	for key, e := range k.memory.endpoints {
		switch {
		case e.rules == nil && inUse[[2]string{key.namespace, key.name}]: // another endpoint has its name now
		case filter.Endpoint != "" && (key.namespace != filter.Namespace || key.name != filter.Endpoint):
		case filter.Addr.IsValid():
			for _, n := range e.namesByAddr[filter.Addr] {
				out = append(out, k.show(n, filter.Addr, now))
			}
		default:
			for _, n := range e.names {
				out = append(out, k.show(n, netip.Addr{}, now))
			}
		}
	}
	slices.SortFunc(out, func(a, b Name) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Endpoint, b.Endpoint), cmp.Compare(a.Name, b.Name))
	})
	return out
}

// show converts a name, with all its addresses or only one.
func (k *keeper) show(n *knownName, only netip.Addr, now clock) Name {
	key := n.endpoint.key
	x := Name{Namespace: key.namespace, Endpoint: key.name, Name: n.name, Chain: n.chain, Selected: len(n.classes) > 0}
	for _, f := range n.addresses {
		if !only.IsValid() || f.addr == only {
			expires := f.expires
			if expires <= now.monotonicNS && k.isOpen(n, f, now.monotonicNS) {
				expires = now.monotonicNS + int64(heldFor)
			}
			x.Addresses = append(x.Addresses, NameAddress{f.addr, now.unix(expires)})
		}
	}
	return x
}
