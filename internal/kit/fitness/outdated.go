package fitness

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
)

// Outdated says what is wrong for the clients of an address on a node whose tables are those of an earlier View. It
// returns "" if nothing is. A further backend makes no table wrong, as long as the known ones still serve.
func Outdated(then, now fsm.View, node string, addr netip.Addr) string {
	for _, old := range then.ServicesWithAddress(addr) {
		if !slices.ContainsFunc(now.ServicesWithAddress(addr), func(x *fsm.Service) bool { return x.Ref == old.Ref }) {
			return "still serves " + old.Ref.String() + " at " + addr.String()
		}
	}
	for _, x := range now.ServicesWithAddress(addr) {
		old, known := then.Service(x.Ref)
		if !known {
			return "does not know " + x.Ref.String()
		}
		if !slices.Equal(portsAt(then, old, addr), portsAt(now, x, addr)) || !sameAccess(old, x, addr) {
			return "has an old version of " + x.Ref.String()
		}
		had, has := targets(then, old, node, addr), targets(now, x, node, addr)
		if len(had) == 0 && len(has) > 0 {
			return "knows no backend of " + x.Ref.String()
		}
		for _, t := range had {
			if _, stays := slices.BinarySearchFunc(has, t, target.compare); !stays {
				return "sends clients of " + x.Ref.String() + " to " + t.to.String() + ", which gets none any more"
			}
		}
	}
	return ""
}

type port struct {
	number   uint16
	protocol uint8
	name     string
}

func portsAt(view fsm.View, x *fsm.Service, addr netip.Addr) (all []port) {
	for _, f := range view.Frontends(x) {
		if f.Addr == addr {
			all = append(all, port{f.Port, f.Protocol, f.For.Name})
		}
	}
	return all
}

// sameAccess reports whether two versions of a service admit the same clients, in the same way.
func sameAccess(a, b *fsm.Service, addr netip.Addr) bool {
	x, y := vip.LimitsOf(a.Set), vip.LimitsOf(b.Set)
	sameClients := slices.Equal(a.SourceRanges, b.SourceRanges) && x.Deny == y.Deny && x.Nodes == y.Nodes
	return sameClients && IsLocal(a, addr) == IsLocal(b, addr) && a.Set.AffinitySeconds == b.Set.AffinitySeconds
}

// target is where new connections to a port of a service may go.
type target struct {
	to   netip.AddrPort
	port string // its name
	node string
	via  netip.Addr // the node's address for the tunnel
}

func (t target) compare(other target) int {
	return cmp.Or(t.to.Compare(other.to), cmp.Compare(t.port, other.port), cmp.Compare(t.node, other.node), t.via.Compare(other.via))
}

// targets returns the backends that a node gives new connections, sorted: the usable ones, or else those that drain.
func targets(view fsm.View, x *fsm.Service, node string, addr netip.Addr) []target {
	var usable, draining []target
	for l, b := range view.BackendsOf(x.Ref) {
		if b.Addr.Is4() != addr.Is4() || !view.Serves(l) {
			continue
		}
		if IsLocal(x, addr) && (l.Cluster() != "" || !slices.Contains(hosts(view, b), node)) {
			continue
		}
		t := target{node: b.Node}
		if n, ok := view.Node(b.Node); ok && len(n.TunnelAddresses) > 0 {
			t.via = n.TunnelAddresses[0]
		}
		for _, p := range l.PortsOf(b) {
			t.to, t.port = netip.AddrPortFrom(b.Addr, p.Port), p.Name
			if b.Usable() {
				usable = append(usable, t)
			} else if b.Draining() {
				draining = append(draining, t)
			}
		}
	}
	if len(usable) == 0 {
		usable = draining
	}
	slices.SortFunc(usable, target.compare)
	return usable
}
