package projections

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// L2AddressMap holds the addresses of services for which a node answers ARP and neighbour discovery. Its rows are
// added after those of the services, and removed before them.
var L2AddressMap = AddMap(Plain[abi.IPCacheKey, abi.L2Address]{
	Name: "l2_addresses", Title: "Addresses of services for which this node answers ARP and NDP", Order: 2,
	Follows: []fsm.ChangeKind{fsm.ChangeAnnouncer, fsm.ChangeService, fsm.ChangeEdge, fsm.ChangeNode},
	All:     l2Rows,
	Key:     []Column[abi.IPCacheKey]{{"address", func(_ fsm.View, k abi.IPCacheKey) string { return k.Addr.Addr().String() }}},
	Value: []Column[abi.L2Address]{
		{"since revision", func(_ fsm.View, a abi.L2Address) string { return strconv.FormatUint(a.Revision, 10) }},
		{"interfaces", func(_ fsm.View, a abi.L2Address) string {
			if a.Interfaces == allInterfaces {
				return "all"
			}
			return fmt.Sprintf("%016x", a.Interfaces)
		}},
	},
})

// allInterfaces is the id of the set of all interfaces that serve services.
const allInterfaces = 1

// L2Interfaces says on which interfaces a node answers for an address.
type L2Interfaces struct {
	// ID is [abi.L2Address.Interfaces]. It is 0 if no policy selects both the node and the address.
	ID uint64
	// Patterns are regular expressions, of which one must match. Empty: all interfaces that serve services.
	Patterns []string

	events []log.Revision // of the services and policies
}

// L2InterfacesOf joins the interfaces of all policies that select a node and an address.
func L2InterfacesOf(v fsm.View, self *fsm.Node, a netip.Addr) (in L2Interfaces) {
	all := false
	for _, x := range v.ServicesWithAddress(a) {
		for _, o := range v.L2Policies(x, a) {
			if p := o.Set.L2Policy; fsm.SelectsNode(p.NodeSelector, self) {
				all = all || len(p.Interfaces) == 0
				in.Patterns, in.events = append(in.Patterns, p.Interfaces...), append(in.events, x.Revision, o.Revision)
			}
		}
	}
	if all {
		in.ID, in.Patterns = allInterfaces, nil
	} else if len(in.Patterns) > 0 {
		slices.Sort(in.Patterns)
		in.Patterns = slices.Compact(in.Patterns)
		sum := sha256.Sum256([]byte(strings.Join(in.Patterns, "\xff"))) // valid UTF-8 never has this byte
		in.ID = le.Uint64(sum[:]) | 1<<63
	}
	return in
}

func l2Rows(v fsm.View, node string) (rows []Row[abi.IPCacheKey, abi.L2Address]) {
	self, ok := v.Node(node)
	if !ok {
		return nil
	}
	for a := range v.AnnouncersOf(node) {
		// An external address may be that of a node, whose kernel answers for it.
		_, ofNode := v.NodeWithAddress(a.Addr)
		if in := L2InterfacesOf(v, self, a.Addr); in.ID != 0 && !ofNode {
			events := append(in.events, a.Revision)
			slices.Sort(events)
			rows = append(rows, Row[abi.IPCacheKey, abi.L2Address]{
				Key:   abi.IPCacheKey{Addr: abi.AddrFrom(a.Addr)},
				Value: abi.L2Address{Revision: uint64(a.Revision), Interfaces: in.ID},
				Cause: Cause{Events: slices.Compact(events)},
			})
		}
	}
	return rows
}
