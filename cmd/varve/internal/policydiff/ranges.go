package policydiff

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
)

var (
	allIPv4 = netip.MustParsePrefix("0.0.0.0/0")
	allIPv6 = netip.MustParsePrefix("::/0")
	// mapped has the IPv4 addresses in IPv6 notation, which no packet has.
	mapped = netip.MustParsePrefix("::ffff:0:0/96")
)

// entities returns a party for each reserved identity in the cluster. Other clusters are one only if something names them.
func entities(policies [2][]*policy.Policy, known []Party) (out []Party) {
	add := func(name policy.Entity, f *Form) {
		out = append(out, Party{Name: string(name), Kind: Entity, Forms: [2]*Form{f, f}})
	}
	add(policy.EntityHost, &Form{reserved: abi.IdentityHost})
	add(policy.EntityRemoteNode, &Form{Node: &fsm.Node{}})
	add(policy.EntityKubeAPIServer, &Form{Node: &fsm.Node{KubeAPIServer: true}})
	add(policy.EntityHealth, &Form{reserved: abi.IdentityHealth})
	add(policy.EntityIngress, &Form{reserved: abi.IdentityIngress})
	add(policy.EntityInit, &Form{reserved: abi.IdentityInit})
	add(policy.EntityUnmanaged, &Form{reserved: abi.IdentityUnmanaged})
	meshed := slices.ContainsFunc(known, func(p Party) bool { return p.Forms[New] != nil && p.Forms[New].Remote })
	for p := range eachPeer(policies) {
		meshed = meshed || p.Entity == policy.EntityClusterMesh
	}
	if meshed {
		add("other clusters", &Form{reserved: abi.IdentityOtherCluster})
	}
	return out
}

// ranges divides the world by all prefixes that rules name. The result is sorted, with wider prefixes first. It lacks
// prefixes that narrower ones fill.
func ranges(policies [2][]*policy.Policy, names map[netip.Prefix]string) (out []Party) {
	named := map[netip.Prefix]bool{allIPv4: true, allIPv6: true, mapped: true}
	for p := range eachPeer(policies) {
		if p.CIDR.IsValid() {
			named[p.CIDR] = true
		}
		for _, e := range p.Except {
			named[e] = true
		}
	}
	sorted := slices.SortedFunc(maps.Keys(named), func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})
	for i, p := range sorted {
		addr := p.Addr()
		for _, inner := range sorted[i+1:] {
			if !p.Contains(addr) || !p.Contains(inner.Addr()) || addr.Less(inner.Addr()) {
				break
			}
			if inner.Contains(addr) {
				addr = lastAddr(inner).Next()
			}
		}
		if p.Contains(addr) && p != mapped {
			f := &Form{addr: addr}
			out = append(out, Party{Name: cmp.Or(names[p], p.String()), Kind: Range, Prefix: p, Forms: [2]*Form{f, f}})
		}
	}
	return out
}

func lastAddr(p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	for bit := p.Bits(); bit < len(b)*8; bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	addr, _ := netip.AddrFromSlice(b)
	return addr
}

func within(inner, outer netip.Prefix) bool {
	return inner.Bits() >= outer.Bits() && outer.Contains(inner.Addr())
}
