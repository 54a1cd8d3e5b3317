package fsm

import (
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm/vip"
)

// machineKeys returns the keys of a node in machineAddrs. They sort by address and name, and a gateway comes first. n may be nil.
func machineKeys(n *Node) (keys []string) {
	if n == nil || n.Left {
		return nil
	}
	for _, a := range n.Gateways {
		keys = append(keys, blockKey(a)+n.Name+keySep)
	}
	for _, a := range slices.Concat(n.Addresses, n.LocalAddresses) {
		keys = append(keys, blockKey(a)+n.Name+keySep+"own")
	}
	return keys
}

// indexMachine must be called before the row of a node changes. now is nil if it goes.
func (s *State) indexMachine(name string, now *Node) {
	old, _ := lookup(s.nodes, name)
	before, after := machineKeys(old), machineKeys(now)
	if slices.Equal(before, after) {
		return
	}
	for _, key := range before {
		tree(s.machineAddrs).Delete(key)
	}
	for _, key := range after {
		tree(s.machineAddrs).Set(key, name)
	}
}

// machinesAt yields the nodes and gateways that have an address, sorted by node.
func (t *tables) machinesAt(a netip.Addr) iter.Seq[machine] {
	return func(yield func(machine) bool) {
		from := blockKey(a)
		tree(t.machineAddrs).Ascend(from, func(key, name string) bool {
			n, _ := lookup(t.nodes, name)
			return strings.HasPrefix(key, from) && yield(machine{n, strings.HasSuffix(key, keySep)})
		})
	}
}

// machineAddresses yields the addresses in a range that nodes and their gateways have; nothing by the old rule.
func (t *tables) machineAddresses(r vip.Range) iter.Seq[netip.Addr] {
	return func(yield func(netip.Addr) bool) {
		for from := r.First; t.corrected(CorrectionPoolsAroundNodes) && r.Contains(from); {
			var a netip.Addr
			tree(t.machineAddrs).Ascend(blockKey(from), func(key, _ string) bool {
				a = addressIn(key)
				return false
			})
			if !r.Contains(a) || !yield(a) {
				return
			}
			from = a.Next()
		}
	}
}
