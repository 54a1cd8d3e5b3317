package policydiff

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sort"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/iprange"
	"github.com/varve-net/varve/policy"
)

var (
	allIPv4 = netip.MustParsePrefix("0.0.0.0/0")
	allIPv6 = netip.MustParsePrefix("::/0")
	// mapped has the IPv4 addresses in IPv6 notation, which no packet has.
	mapped = netip.MustParsePrefix("::ffff:0:0/96")
)

// entities returns a party for each reserved identity in the cluster. Other clusters are one only if something names them.
func entities(policies [2][]*policy.Policy, known []Peer) (out []Peer) {
	add := func(name policy.Entity, f *Form) {
		out = append(out, Peer{Name: string(name), Kind: Entity, Forms: [2]*Form{f, f}})
	}
	add(policy.EntityHost, &Form{reserved: abi.IdentityHost})
	add(policy.EntityRemoteNode, &Form{Node: &fsm.Node{}})
	add(policy.EntityKubeAPIServer, &Form{Node: &fsm.Node{KubeAPIServer: true}})
	add(policy.EntityHealth, &Form{reserved: abi.IdentityHealth})
	add(policy.EntityIngress, &Form{reserved: abi.IdentityIngress})
	add(policy.EntityInit, &Form{reserved: abi.IdentityInit})
	add(policy.EntityUnmanaged, &Form{reserved: abi.IdentityUnmanaged})
	meshed := slices.ContainsFunc(known, func(p Peer) bool { return p.Forms[New] != nil && p.Forms[New].Remote })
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
func ranges(policies [2][]*policy.Policy, names map[netip.Prefix]string) (out []Peer) {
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
				addr = iprange.Last(inner).Next()
			}
		}
		if p.Contains(addr) && p != mapped {
			f := &Form{addr: addr}
			out = append(out, Peer{Name: cmp.Or(names[p], p.String()), Kind: Range, Prefix: p, Forms: [2]*Form{f, f}})
		}
	}
	return out
}

// rangesOf returns the ranges that some peers match. The caller must not change the result.
func (c *comparison) rangesOf(peers []policy.Peer) Set {
	s, n := c.inRanges[idOf(peers)], len(c.parties)
	if s != nil {
		return s
	}
	s = newSet(n)
	for k := range peers {
		prefix, except := peers[k].CIDR, peers[k].Except
		i := sort.Search(n, func(i int) bool { return c.parties[i].Prefix.Addr().Compare(prefix.Addr()) >= 0 })
		for ; i < n && prefix.Contains(c.parties[i].Prefix.Addr()); i++ {
			r := c.parties[i].Prefix
			for len(except) > 0 && except[0].Addr().Less(r.Addr()) && !except[0].Contains(r.Addr()) {
				except = except[1:]
			}
			if within(r, prefix) && (len(except) == 0 || !within(r, except[0])) {
				s.add(i)
			}
		}
	}
	c.inRanges[idOf(peers)] = s
	return s
}

// forAddresses returns a policy without the ranges and exceptions that contain none of some sorted addresses. It judges
// these addresses in the same way, and its tables are small.
func forAddresses(p *policy.Policy, addrs []netip.Addr) *policy.Policy {
	misses := func(r netip.Prefix) bool {
		i, _ := slices.BinarySearchFunc(addrs, r.Addr(), netip.Addr.Compare)
		return i == len(addrs) || !r.Contains(addrs[i])
	}
	out := &policy.Policy{Ref: p.Ref, Set: p.Set, Specs: slices.Clone(p.Specs)}
	for i := range out.Specs {
		rules := slices.Clone(out.Specs[i].Rules)
		for j := range rules {
			var peers []policy.Peer
			for k := range rules[j].Peers {
				if peer := &rules[j].Peers[k]; !peer.CIDR.IsValid() || peer.Inside || !misses(peer.CIDR) {
					peers = append(peers, *peer)
					peers[len(peers)-1].Except = slices.DeleteFunc(slices.Clone(peer.Except), misses)
				}
			}
			rules[j].Peers = peers
		}
		out.Specs[i].Rules = rules
	}
	return out
}

func within(inner, outer netip.Prefix) bool {
	return inner.Bits() >= outer.Bits() && outer.Contains(inner.Addr())
}
