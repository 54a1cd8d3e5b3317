package self

import (
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/workload"
)

const (
	// maxHostAddresses is how many of the host's addresses other nodes learn. The log takes 64, with the two gateways.
	maxHostAddresses = 62
	// maxRouteTargets is to how many other nodes the agent looks for a route when it chooses its address.
	maxRouteTargets = 8
)

// Finder chooses the addresses that a node announces (ADR 68). It works with what is known so far: before a machine has
// joined, it has no ServerID, Port or Voters.
type Finder struct {
	cluster.Identity
	// ClusterAddress and NodeAddresses are as in the agent's settings.
	ClusterAddress string
	NodeAddresses  []netip.Addr
	// MachineAddresses are the orchestrator's addresses for this machine. Undescribed says that it has not answered.
	MachineAddresses     []netip.Addr
	Undescribed          bool
	IPv4Range, IPv6Range netip.Prefix
	// Port is the node's port for others; 0: none.
	Port   uint16
	Voters func() []member.Peer
	// Chooser must be the same for all Finders of a node, because it remembers.
	Chooser *hostnet.Chooser
	Logger  *slog.Logger

	logOpen bool // views come from the log
}

// readHost returns the host's addresses, without the gateways of endpoints.
func (n Finder) readHost(view fsm.View) (hostnet.Host, error) {
	gateways := []netip.Addr{workload.Gateway(n.IPv4Range), workload.Gateway(n.IPv6Range)}
	if self, ok := In(view, n.Identity); ok {
		for _, r := range self.EndpointCIDRs {
			gateways = append(gateways, workload.Gateway(r))
		}
	}
	return hostnet.Read(func(a netip.Addr) bool { return slices.Contains(gateways, a) })
}

// Advertised returns the address or host name under which other machines reach this one, before its log is open. Empty:
// it has none.
func (n Finder) Advertised() string { return n.advertised(fsm.New(n.Cluster).View()) }

// PeerAddress is [Finder.Advertised] with the port; empty: others cannot reach the node.
func (n Finder) PeerAddress() string { return n.peerAddressAt(n.Advertised()) }

func (n Finder) advertised(view fsm.View) string {
	host, err := n.readHost(view)
	if err != nil {
		n.Logger.Warn("this node keeps its recorded address", "error", err)
		host.Source = func(netip.Addr) netip.Addr { return netip.Addr{} }
	}
	return n.advertisedOn(host, view)
}

// peerAddressAt adds the port to a result of advertised.
func (n Finder) peerAddressAt(host string) string {
	if n.Port == 0 || host == "" {
		return ""
	}
	return net.JoinHostPort(host, strconv.Itoa(int(n.Port)))
}

// advertisedOn is advertised for a host that was read already: from --cluster-address or --node-ip, or else what
// [hostnet.Chooser] chooses.
func (n Finder) advertisedOn(host hostnet.Host, view fsm.View) string {
	if name, _, err := net.SplitHostPort(n.ClusterAddress); err == nil && name != "" {
		return name
	}
	if len(n.NodeAddresses) > 0 {
		return n.NodeAddresses[0].String()
	}
	known := hostnet.Known{InUse: n.Undescribed}
	if len(n.MachineAddresses) > 0 {
		known.Preferred = n.MachineAddresses[0]
	}
	note := func(server, address string) {
		at, err := netip.ParseAddrPort(address)
		switch {
		case server != n.ServerID:
			known.InUse = true
			if err == nil && len(known.Peers) < maxRouteTargets {
				known.Peers = append(known.Peers, at.Addr())
			}
		case !n.logOpen:
			known.Recorded = at.Addr()
		}
	}
	if n.Voters != nil {
		for _, v := range n.Voters() {
			note(v.ID, v.Address)
		}
	}
	for _, other := range firstNodes.Of(view, fsm.ChangeNode, findFirstNodes) {
		if other.Name != n.Node {
			note(other.ServerID, other.PeerAddress)
		}
	}
	if renamed, ok := view.NodeByServer(n.ServerID); ok && renamed.Name != n.Node {
		note(renamed.ServerID, renamed.PeerAddress)
	}
	if self, ok := In(view, n.Identity); ok {
		// A node that has only just joined has no tunnel yet, and the address of its request is a guess.
		if at, _ := netip.ParseAddrPort(self.PeerAddress); len(self.TunnelAddresses) > 0 || !host.Has(at.Addr()) { // zero for a host name
			known.Recorded = at.Addr()
		}
	}
	if a := n.Chooser.Choose(host, known, time.Now()); a.IsValid() {
		return a.String()
	}
	return ""
}

// ownAddresses are the addresses that a node announces.
type ownAddresses struct {
	peer   string       // as [fsm.Node.PeerAddress]
	all    []netip.Addr // without the gateways
	tunnel []netip.Addr
}

// findAddresses returns the addresses that this node should announce now. While the host lacks the address under
// which others know it, as during a boot, the node gives up none of its recorded addresses.
func (n Finder) findAddresses(view fsm.View) (own ownAddresses, err error) {
	host, err := n.readHost(view)
	if err != nil {
		return own, err
	}
	name := n.advertisedOn(host, view)
	own.peer = n.peerAddressAt(name)
	main, _ := netip.ParseAddr(name) // zero for a host name
	main = main.Unmap()
	recorded := new(fsm.Node)
	if self, ok := In(view, n.Identity); ok {
		recorded = self
	}
	waits := !host.Has(main) && slices.Contains(recorded.TunnelAddresses, main)

	own.all = slices.Clone(n.NodeAddresses)
	if len(own.all) == 0 {
		for _, a := range slices.Concat([]netip.Addr{main}, n.MachineAddresses, recorded.TunnelAddresses, host.All(), recorded.Addresses) {
			if len(own.all) == maxHostAddresses {
				break
			}
			kept := waits && slices.Contains(recorded.Addresses, a) && !inEndpointRange(view, a)
			isOwn := kept || host.Has(a)
			// Leave out addresses that other nodes have, too, such as that of Docker's bridge.
			if isOwn && !slices.Contains(own.all, a) && !ownedByOtherNode(view, n.Node, a) {
				own.all = append(own.all, a)
			}
		}
	}
	if own.peer == "" || !slices.Contains(own.all, main) {
		return own, nil
	}
	switch {
	case waits:
		own.tunnel = slices.DeleteFunc(slices.Clone(recorded.TunnelAddresses), func(a netip.Addr) bool { return !slices.Contains(own.all, a) })
	case host.Has(main):
		own.tunnel = []netip.Addr{main}
		if other := host.OtherFamily(main, own.all); other.IsValid() {
			own.tunnel = append(own.tunnel, other)
		}
	}
	return own, nil
}

// ownedByOtherNode returns whether an address belongs to another node or to a range of its endpoints. The nodes' own
// addresses of other clusters do not count, because another cluster must not take an address away from this
// one.
func ownedByOtherNode(view fsm.View, name string, a netip.Addr) bool {
	return nodesByPrefix.has(view, a, func(owner string) bool { return owner != name })
}

// inEndpointRange returns whether an address is in a range for the endpoints of any node.
func inEndpointRange(view fsm.View, a netip.Addr) bool {
	return nodesByPrefix.has(view, a, func(owner string) bool {
		n, _ := view.Node(owner)
		return slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) })
	})
}
