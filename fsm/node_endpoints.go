package fsm

import (
	"net/netip"
	"slices"
)

// removeEndpointsOf removes them in the order of their keys.
func (s *State) removeEndpointsOf(c *change, node string) {
	keys := s.endpointsInRanges(node)
	if s.endpointsOn == nil || len(keys) != s.endpointsOn[node] {
		keys = s.recountEndpoints(node)
	}
	for _, key := range keys {
		e, _ := lookup(s.endpoints, key)
		s.removeEndpoint(c, key, e)
	}
	delete(s.endpointsOn, node)
}

// endpointsInRanges returns the sorted keys of a node's endpoints, without those that have no address of its ranges. An index by
// node would slow down each event of an endpoint (ADR 152).
func (s *State) endpointsInRanges(node string) (keys []string) {
	n, _ := lookup(s.nodes, node)
	for _, r := range n.EndpointCIDRs {
		first := addressKey(r.Masked().Addr())
		tree(s.owners).Ascend(first, func(key string, o owner) bool {
			if e, ok := lookup(s.endpoints, string(o)); ok && e.Node == node {
				keys = append(keys, string(o))
			}
			a, _ := netip.AddrFromSlice([]byte(key))
			return r.Contains(a)
		})
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// recountEndpoints reads all endpoints, and returns the keys of those of one node.
func (s *State) recountEndpoints(node string) (keys []string) {
	s.endpointsOn = map[string]int{}
	for e := range all(s.endpoints) {
		s.endpointsOn[e.Node]++
		if e.Node == node {
			keys = append(keys, e.Ref.key())
		}
	}
	return keys
}

// countEndpoint must be called before the row with a key goes, or is replaced as a whole. now is nil if it goes.
func (s *State) countEndpoint(key string, now *Endpoint) {
	if s.endpointsOn == nil {
		return
	}
	if old, ok := lookup(s.endpoints, key); ok {
		s.endpointsOn[old.Node]--
	}
	if now != nil {
		s.endpointsOn[now.Node]++
	}
}
