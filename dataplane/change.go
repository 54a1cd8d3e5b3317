package dataplane

import (
	"errors"
	"slices"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/projections"
)

// change is the difference between the current and the desired rows of the maps.
type change struct {
	have, want *rows
	// oldPrefixes and newPrefixes are the old and new rows of the prefixes that may differ.
	oldPrefixes, newPrefixes map[prefix]abi.IPCacheValue
	// partial says that the change is partial. Then have and want contain only the endpoints that may differ, and classes
	// and policy contain the changes of these two maps.
	partial bool
	classes *projections.Changes[abi.ClassKey, abi.ClassValue]
	policy  *projections.Changes[abi.PolicyKey, abi.PolicyValue]
	plain   []plainChange // in the order of projections.PlainMaps

	goneEndpoints []abi.EndpointKey
	// policyChanged are the remaining endpoints whose policy changes. renamed are those that get another identity.
	policyChanged, identityChanged []abi.EndpointKey
	// moved are prefixes, of have or want, that now belong to another peer, with the peers
	// before and after. It is empty if neither goneEndpoints nor turned has an endpoint, because
	// then the order of writes does not matter.
	moved map[prefix]move

	// staleAddrs are the addresses whose flows must be judged again.
	staleAddrs []abi.Addr
	allFlows   bool
}

type move struct{ before, after uint64 }

func newChange(have, want *rows) *change {
	c := &change{have: have, want: want}
	c.oldPrefixes, c.newPrefixes = differingPrefixes(have.prefixes, want.prefixes)
	c.compareEndpoints()
	c.comparePrefixes(newResolver(have.prefixes), newResolver(want.prefixes))
	for i := range want.plain {
		c.plain = append(c.plain, comparePlain(have.plain[i], want.plain[i]))
	}
	c.notePlain()
	return c
}

// notePlain finds out whether a plain map changed that affects existing flows.
func (c *change) notePlain() {
	for i, p := range projections.PlainMaps() {
		c.allFlows = c.allFlows || p.AllFlows() && c.plain[i].Changes != Changes{}
	}
}

func (c *change) compareEndpoints() {
	host := abi.EndpointKey{Ifindex: datapath.HostIndex}
	c.allFlows = c.allFlows || c.have.endpoints[host] != c.want.endpoints[host] // that row has no address
	involved := func(v abi.EndpointValue) { c.staleAddrs = append(c.staleAddrs, addresses(v)...) }
	for k, old := range c.have.endpoints {
		v, stays := c.want.endpoints[k]
		if stays && old == v {
			continue
		}
		involved(old)
		if !stays {
			c.goneEndpoints = append(c.goneEndpoints, k)
			continue
		}
		involved(v)
		if old.Egress != v.Egress || old.Ingress != v.Ingress {
			c.policyChanged = append(c.policyChanged, k)
		}
		if old.Identity != v.Identity {
			c.identityChanged = append(c.identityChanged, k)
		}
	}
	for k, v := range c.want.endpoints {
		if _, there := c.have.endpoints[k]; !there {
			involved(v)
		}
	}
}

// comparePrefixes finds the flows that must be judged again because of changed prefixes. If the
// policy of endpoints changes too, or some are gone, it also finds the peers before and after.
func (c *change) comparePrefixes(before, after resolver) {
	compare := func(p prefix) {
		if m := (move{before.peer(p), after.peer(p)}); m.before != m.after {
			c.moved[p] = m
		}
	}
	ordered := len(c.policyChanged)+len(c.goneEndpoints) > 0
	if ordered {
		c.moved = make(map[prefix]move)
	}
	differs := func(p prefix) {
		if p.PrefixLen == fullLength {
			c.staleAddrs = append(c.staleAddrs, p.Addr)
		} else {
			c.allFlows = true
		}
		if !ordered {
			return
		}
		compare(p)
		// A prefix that covers both families can have different peers for each.
		if p.PrefixLen < allIPv4.PrefixLen && contains(p, allIPv4) {
			compare(allIPv4)
		}
	}
	for p, old := range c.oldPrefixes {
		if v, ok := c.newPrefixes[p]; !ok || v != old {
			differs(p)
		}
	}
	for p := range c.newPrefixes {
		if _, ok := c.oldPrefixes[p]; !ok {
			differs(p)
		}
	}
}

// needsTransition reports whether policy and peers change at the same time.
func (c *change) needsTransition() bool {
	return len(c.policyChanged) > 0 && len(c.moved)+len(c.identityChanged) > 0
}

// stayingEndpoints returns the new rows of the endpoints that have an old one.
func (c *change) stayingEndpoints() map[abi.EndpointKey]abi.EndpointValue {
	staying := make(map[abi.EndpointKey]abi.EndpointValue)
	for k, v := range c.want.endpoints {
		if _, ok := c.have.endpoints[k]; ok {
			staying[k] = v
		}
	}
	return staying
}

// fitPrefixes checks that the ipcache has room for all rows that it must hold at the same time
// during the change. have are the rows before it.
func (c *change) fitPrefixes(m Maps, have *prefixRows, t *transition) error {
	exact, trie := have.count()
	add := func(p prefix) {
		if _, ok := have.get(p); ok {
			return
		}
		if p.PrefixLen == fullLength {
			exact++
		} else {
			trie++
		}
	}
	for p := range c.newPrefixes {
		add(p)
	}
	if t != nil {
		for p := range t.prefixes {
			if _, counted := c.newPrefixes[p]; !counted {
				add(p)
			}
		}
	}
	return errors.Join(
		fitCount(m.IPCache.Name(), m.IPCache.MaxEntries(), exact),
		fitCount(m.IPCacheLPM.Name(), m.IPCacheLPM.MaxEntries(), trie),
	)
}

// leavingPrefixes returns the prefixes whose rows must be removed at the end.
func (c *change) leavingPrefixes(t *transition) []prefix {
	leaving := unwanted(c.oldPrefixes, c.newPrefixes)
	if t != nil {
		for _, p := range unwanted(t.prefixes, c.newPrefixes) {
			if _, listed := c.oldPrefixes[p]; !listed {
				leaving = append(leaving, p)
			}
		}
	}
	return leaving
}

func (c *change) stats() Stats {
	s := Stats{
		Endpoints:  count(c.have.endpoints, c.want.endpoints),
		AllFlows:   c.allFlows,
		Transition: c.needsTransition(),
	}
	if c.partial {
		s.Classes, s.Policy = countChanges(c.classes), countChanges(c.policy)
	} else {
		s.Classes, s.Policy = count(c.have.classes, c.want.classes), count(c.have.policy, c.want.policy)
	}
	s.IPCache, s.IPCacheLPM = countPrefixes(c.oldPrefixes, c.newPrefixes)
	for i := range c.plain {
		s.Plain = append(s.Plain, c.plain[i].Changes)
	}
	return s
}

func countPrefixes(have, want map[prefix]abi.IPCacheValue) (exact, trie Changes) {
	of := func(p prefix) *Changes {
		if p.PrefixLen == fullLength {
			return &exact
		}
		return &trie
	}
	for p, v := range want {
		if old, ok := have[p]; !ok {
			of(p).Added++
		} else if old != v {
			of(p).Updated++
		}
	}
	for p := range have {
		if _, ok := want[p]; !ok {
			of(p).Deleted++
		}
	}
	return exact, trie
}

func count[K, V comparable](have, want map[K]V) Changes {
	var n Changes
	for k, v := range want {
		if old, ok := have[k]; !ok {
			n.Added++
		} else if old != v {
			n.Updated++
		}
	}
	n.Deleted = len(have) + n.Added - len(want)
	return n
}

func countChanges[K, V comparable](d *projections.Changes[K, V]) Changes {
	return Changes{Added: len(d.Added), Updated: len(d.Changed), Deleted: len(d.Removed)}
}

func sortedByIfindex(keys []abi.EndpointKey) []abi.EndpointKey {
	return slices.SortedFunc(slices.Values(keys), func(a, b abi.EndpointKey) int { return int(a.Ifindex) - int(b.Ifindex) })
}
