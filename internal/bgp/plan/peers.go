package plan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/log/eventpb"
)

// Peer is a session as far as the log describes it. The node adds what only its kernel knows.
type Peer struct {
	speakerlink.Session
	// Gateway is "ipv4" or "ipv6" if the peer is the default gateway of that family. Address is then zero.
	Gateway string
	// SourceInterface has the local address, unless LocalAddress is set.
	SourceInterface string
}

// offer says that a peer gets the routes of an advertisement in one family.
type offer struct {
	to   speakerlink.PeerID
	ipv6 bool
	what *eventpb.BgpAdvertisement
}

// setup is all of a node's plan that does not depend on services.
type setup struct {
	self     *fsm.Node
	peers    []Peer
	offers   []offer
	configs  []*fsm.VIPConfig // of the cluster, the oldest first
	config   *eventpb.BgpCluster
	group    *fitness.Group // see [groups]
	problems []string

	// Only a [Plan] has these.
	ranges      []netip.Prefix // of containers
	overlapping *fitness.Group // the nodes that have some of their addresses
}

func (s *setup) problem(format string, args ...any) {
	s.problems = append(s.problems, fmt.Sprintf(format, args...))
}

// sameRoutes reports whether the same services give the same routes with both.
func (s *setup) sameRoutes(other *setup) bool {
	return slices.Equal(s.offers, other.offers) && slices.Equal(s.ranges, other.ranges)
}

func newSetup(v fsm.View, node string) (s setup) {
	var ok bool
	s.self, ok = v.Node(node)
	if !ok {
		return s
	}
	s.configs = configsOf(v)
	config := s.chooseConfig()
	if config == nil {
		return s
	}
	var overrides []*eventpb.BgpInstanceOverride
	if o, ok := v.VIPConfig(eventpb.EdgeKind_BGP_OVERRIDE, node); ok {
		overrides = o.Set.BgpOverride.Instances
	}
	for _, in := range config.Instances {
		s.addInstance(v, in, named(overrides, in.Name))
	}
	for _, o := range overrides {
		if named(config.Instances, o.Name) == nil {
			s.problem("the override of node %s names the instance %q, which the node does not have; correct the name", node, o.Name)
		}
	}
	s.config = config
	return s
}

// named returns the element with a name, or nil.
func named[T interface{ GetName() string }](all []T, name string) (found T) {
	if i := slices.IndexFunc(all, func(x T) bool { return x.GetName() == name }); i >= 0 {
		return all[i]
	}
	return found
}

func configsOf(v fsm.View) []*fsm.VIPConfig {
	byAge := func(a, b *fsm.VIPConfig) int { return cmp.Compare(a.Created, b.Created) }
	return slices.SortedStableFunc(v.VIPConfigs(eventpb.EdgeKind_BGP_CLUSTER), byAge)
}

// chooseConfig returns the oldest configuration that selects the node, so that a new one closes no session.
func (s *setup) chooseConfig() *eventpb.BgpCluster {
	var all []*fsm.VIPConfig
	for _, o := range s.configs {
		if fsm.SelectsNode(o.Set.BgpCluster.NodeSelector, s.self) {
			all = append(all, o)
		}
	}
	if len(all) == 0 {
		return nil
	}
	for _, o := range all[1:] {
		s.problem("%s is ignored, since the older %s also selects node %s; change one nodeSelector", o, all[0], s.self.Name)
	}
	return all[0].Set.BgpCluster
}

// addRanges takes what it can from an old setup, which is zero unless the changes lead from its View to v.
func (s *setup) addRanges(v fsm.View, old *setup, changes []fsm.Change) {
	own := s.self.EndpointCIDRs
	if old.overlapping != nil && slices.Equal(old.self.EndpointCIDRs, own) {
		s.overlapping, _ = old.overlapping.After(v, changes)
	} else {
		s.overlapping = fitness.NewGroup(v, func(n *fsm.Node) bool {
			return slices.ContainsFunc(own, func(r netip.Prefix) bool { return slices.ContainsFunc(n.EndpointCIDRs, r.Overlaps) })
		})
	}
	s.ranges = slices.Clone(own)
	for _, n := range s.overlapping.Nodes {
		s.ranges = slices.DeleteFunc(s.ranges, func(r netip.Prefix) bool {
			shared := n.Name != s.self.Name && slices.ContainsFunc(n.EndpointCIDRs, r.Overlaps)
			if shared {
				s.problem("%s is not announced, since node %s has these addresses too; give each node its own range", r, n.Name)
			}
			return shared
		})
	}
}

func (s *setup) addInstance(v fsm.View, in *eventpb.BgpInstance, override *eventpb.BgpInstanceOverride) {
	router := speakerlink.Router{
		LocalASN: cmp.Or(override.GetLocalAsn(), in.LocalAsn), ListenPort: cmp.Or(override.GetLocalPort(), in.LocalPort),
	}
	router.RouterID, _ = netip.ParseAddr(override.GetRouterId()) // zero if it is empty
	for _, a := range slices.Concat(s.self.TunnelAddresses, s.self.Addresses) {
		if a.Is4() && !router.RouterID.IsValid() {
			router.RouterID = a
		}
	}
	switch {
	case router.LocalASN == 0:
		s.problem("instance %s has no ASN; give localASN, in the instance or in a CiliumBGPNodeConfigOverride named %s", in.Name, s.self.Name)
		return
	case !router.RouterID.IsValid():
		s.problem("instance %s has no router id, since the node has no IPv4 address; give routerID in a CiliumBGPNodeConfigOverride named %s",
			in.Name, s.self.Name)
		return
	}
	for _, p := range in.Peers {
		peer := Peer{
			Session: speakerlink.Session{PeerID: speakerlink.PeerID{Instance: in.Name, Peer: p.Name}, Router: router, ASN: p.Asn},
			Gateway: p.GatewayFamily,
		}
		own := named(override.GetPeers(), p.Name)
		peer.Address, peer.LocalAddress, peer.LocalPort = address(p.Address), address(own.GetLocalAddress()), own.GetLocalPort()
		config := &eventpb.BgpPeerConfig{HoldSeconds: 90, KeepaliveSeconds: 30, ConnectRetrySeconds: 120, EbgpMultihop: 1, PeerPort: 179}
		if o, ok := v.VIPConfig(eventpb.EdgeKind_BGP_PEER_CONFIG, p.Config); ok {
			config = o.Set.BgpPeerConfig
		} else if p.Config != "" {
			s.problem("peer %s has no session, since the CiliumBGPPeerConfig %s does not exist; apply it", peer.PeerID, p.Config)
			continue
		}
		s.addPeer(v, peer, config)
	}
}

// address returns zero for an empty text.
func address(text string) netip.Addr {
	a, _ := netip.ParseAddr(text) // the log has checked it
	return a.Unmap()
}

func (s *setup) addPeer(v fsm.View, p Peer, c *eventpb.BgpPeerConfig) {
	p.Port, p.Multihop, p.Secret, p.SourceInterface = c.PeerPort, c.EbgpMultihop, c.AuthSecret, c.SourceInterface
	p.HoldSeconds = c.HoldSeconds
	p.KeepaliveSeconds = c.KeepaliveSeconds
	p.ConnectRetrySeconds = c.ConnectRetrySeconds
	p.RestartSeconds = c.RestartSeconds
	if b := c.Bfd; b != nil {
		// Each instance would open UDP port 3784, and only one would get the packets.
		if i := slices.IndexFunc(s.peers, func(x Peer) bool { return x.BFD != speakerlink.BFD{} && x.Instance != p.Instance }); i >= 0 {
			s.problem("peer %s has no BFD, since only one instance of a node can use it, and %s does; move the peer there",
				p.PeerID, s.peers[i].Instance)
		} else {
			p.BFD = speakerlink.BFD{TransmitMS: b.TransmitMs, ReceiveMS: b.ReceiveMs, Multiplier: b.Multiplier}
		}
	}
	p.IPv4, p.IPv6 = len(c.Families) == 0, len(c.Families) == 0
	for _, f := range c.Families {
		p.IPv4, p.IPv6 = p.IPv4 || !f.Ipv6, p.IPv6 || f.Ipv6
		for o := range v.VIPConfigs(eventpb.EdgeKind_BGP_ADVERTISEMENT) {
			if f.Advertisements == nil || !vip.Selects(f.Advertisements, o.Set.Labels) {
				continue
			}
			for _, a := range o.Set.BgpAdvertisements.Items {
				s.offers = append(s.offers, offer{p.PeerID, f.Ipv6, a})
			}
		}
	}
	s.peers = append(s.peers, p)
}
