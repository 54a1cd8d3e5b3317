package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// clusterConnected refuses a cluster that uses addresses of this one, or of another
// connected cluster.
func (s *State) clusterConnected(c *change, p *eventpb.ClusterConnected) error {
	x, err := clusterRow(p)
	if err != nil {
		return err
	}
	if x.Name == s.cluster {
		return fmt.Errorf("name: this cluster is %q itself; call the other one differently", x.Name)
	}
	for other := range all(s.clusters) {
		same := bytes.Equal(other.Authority, x.Authority)
		switch {
		case other.Name == x.Name && !same && !bytes.Equal(other.Authority, p.ReplacesAuthority):
			return fmt.Errorf("name: %s is already the name of another cluster, whose certificates are of another authority; disconnect that one first, or choose another name", x.Name)
		case other.Name == x.Name:
			continue
		case same:
			return fmt.Errorf("name: this cluster is already connected under the name %s", other.Name)
		}
		if err := x.checkOverlap("ranges of cluster "+other.Name, other.Ranges); err != nil {
			return err
		}
	}
	if err := s.checkClusterRanges(&x); err != nil {
		return err
	}
	if err := s.checkServiceAddresses(&x); err != nil {
		return err
	}
	if err := s.checkPoolsApart("ranges of cluster "+x.Name, x.Ranges...); err != nil {
		return fmt.Errorf("%w; %w", err, errOverlap)
	}
	s.noteForeignServices()
	x.Created, x.Revision = c.rev, c.rev
	if old, ok := lookup(s.clusters, x.Name); ok {
		x.Created, x.Silent, x.RemoteRevision, x.RemoteChain = old.Created, old.Silent, old.RemoteRevision, old.RemoteChain
	}
	s.putCluster(x)
	return nil
}

// checkClusterRanges returns an error if a range of the other cluster overlaps one of this cluster.
func (s *State) checkClusterRanges(x *Cluster) error {
	now := s.currentSettings()
	if err := x.checkOverlap("pool of this cluster", []netip.Prefix{now.IPv4Pool.CIDR, now.IPv6Pool.CIDR}); err != nil {
		return err
	}
	if err := x.checkOverlap("service addresses of this cluster", []netip.Prefix{now.ServiceIPv4, now.ServiceIPv6}); err != nil {
		return err
	}
	for n := range all(s.nodes) {
		if n.Left || n.Cluster() != "" {
			continue
		}
		taken := slices.Clone(n.EndpointCIDRs)
		for _, a := range n.Addresses {
			taken = append(taken, netip.PrefixFrom(a, a.BitLen()))
		}
		if err := x.checkOverlap("node "+n.Name, taken); err != nil {
			return err
		}
	}
	return nil
}

func (s *State) putCluster(x Cluster) {
	first := tree(s.clusters).Len() == 0
	put(s, s.clusters, &s.write.cluster, x.Name, x)
	if first {
		s.meshChanged()
	}
}

// meshChanged updates what depends on whether any other cluster is connected.
func (s *State) meshChanged() {
	for x := range all(s.services) {
		if x.Global() {
			s.noteBackendsOf(x.Ref)
		}
	}
	s.resolveAgain(isService)
}

func (s *State) clusterDisconnected(c *change, p *eventpb.ClusterDisconnected) error {
	x, ok := lookup(s.clusters, p.Name)
	if !ok {
		return notConnected(p.Name)
	}
	for _, l := range slices.Collect(all(s.lists)) {
		if l.Cluster() == x.Name {
			s.removeList(l.Ref)
		}
	}
	for _, n := range slices.Collect(all(s.nodes)) {
		if n.Cluster() == x.Name {
			s.removeRemoteNode(c, n)
		}
	}
	for _, e := range slices.Collect(all(s.exports)) {
		if e.Cluster == x.Name {
			s.removeExport(e)
		}
	}
	s.noteForeignServices()
	remove(s, s.clusters, &s.write.cluster, x.Name)
	if tree(s.clusters).Len() == 0 {
		s.meshChanged()
	}
	return nil
}

func notConnected(name string) error { return fmt.Errorf("cluster %.80q: is not connected", name) }

// clusterChecked records whether another cluster answers. New connections avoid the
// backends of one that is silent.
func (s *State) clusterChecked(c *change, p *eventpb.ClusterChecked) error {
	x, ok := lookup(s.clusters, p.Name)
	if !ok {
		return notConnected(p.Name)
	}
	next := *x
	next.Silent, next.Revision = p.Silent, c.rev
	s.putCluster(next)
	for l := range all(s.lists) {
		if l.Cluster() == next.Name {
			s.noteBackends(l.Ref.key())
		}
	}
	return nil
}

// maxRemoteItems is how many items of each kind one event about another cluster may have.
const maxRemoteItems = 8192

// clusterChanged stores what another cluster reports about itself. It checks each item separately, and skips one that
// is wrong or claims addresses which do not belong to that cluster. It still stores the other items.
func (s *State) clusterChanged(c *change, p *eventpb.ClusterChanged) error {
	x, ok := lookup(s.clusters, p.Name)
	if !ok {
		return notConnected(p.Name)
	}
	next := *x
	if next.RemoteChain, ok = hashOf(p.Chain); !ok {
		return fmt.Errorf("chain: %d bytes, want 32", len(p.Chain))
	}
	for _, n := range []int{len(p.Nodes), len(p.NodesRemoved), len(p.Identities), len(p.Endpoints), len(p.EndpointsRemoved), len(p.Backends), len(p.BackendsRemoved), len(p.Exports), len(p.ExportsRemoved)} {
		if n > maxRemoteItems {
			return fmt.Errorf("%d items of one kind, at most %d are allowed", n, maxRemoteItems)
		}
	}
	next.RemoteRevision, next.Revision = log.Revision(p.Revision), c.rev
	s.putCluster(next)

	for _, ref := range p.BackendsRemoved {
		s.removeList(BackendsRef{ref.GetNamespace(), x.Name + clusterSep + ref.GetName()})
	}
	for _, ref := range p.EndpointsRemoved {
		if cell, ok := s.endpointCell(EndpointRef{x.Name + clusterSep + ref.GetNamespace(), ref.GetName()}); ok {
			s.removeEndpoint(c, cell.key, &cell.row)
		}
	}
	for _, name := range p.NodesRemoved {
		if n, ok := lookup(s.nodes, x.Name+clusterSep+name); ok {
			s.removeRemoteNode(c, n)
		}
	}
	for _, pb := range p.Nodes {
		if n, err := s.remoteNode(&next, pb); err == nil {
			s.setRemoteNode(c, n)
		}
	}
	needs := make([]*identityNeed, len(p.Identities))
	for i, pb := range p.Identities {
		needs[i] = remoteNeed(&next, pb, s.labelLimit())
	}
	for _, pb := range p.Endpoints {
		if pb.GetIdentity() < uint32(len(needs)) {
			s.setRemoteEndpoint(c, &next, pb, needs[pb.Identity])
		}
	}
	for _, pb := range p.Backends {
		s.setRemoteBackends(c, &next, pb)
	}
	for _, ref := range p.ExportsRemoved {
		s.removeExport(&Export{Ref: ServiceRef{ref.GetNamespace(), ref.GetName()}, Cluster: x.Name})
	}
	for _, pb := range p.Exports {
		if e, err := exportRow(x.Name, pb, s.labelLimit()); err == nil {
			e.Revision = c.rev
			s.putExport(e)
		}
	}
	return nil
}

// remoteNode checks what another cluster reports about a node, and makes the node's row.
func (s *State) remoteNode(x *Cluster, pb *eventpb.RemoteNode) (Node, error) {
	n, err := anyNodeRow(&eventpb.NodeJoined{
		Name: x.Name + clusterSep + pb.GetName(), Addresses: pb.GetTunnelAddresses(), TunnelAddresses: pb.GetTunnelAddresses(),
		EndpointCidrs: pb.GetEndpointCidrs(), Zone: pb.GetZone(),
	})
	if err != nil {
		return n, err
	}
	if n.Encryption, err = encryptionOf(pb.GetEncryption()); err != nil {
		return n, fmt.Errorf("node %s: %w", n.Name, err)
	}
	for _, r := range n.EndpointCIDRs {
		if !x.holds(r) {
			return n, fmt.Errorf("node %s: %s is not in the ranges of its cluster", n.Name, r)
		}
	}
	for _, a := range n.Addresses {
		if has := s.ownerOf(a); has != "" && has != owner(n.Name) {
			return n, fmt.Errorf("node %s: address %s already belongs to %s", n.Name, a, has)
		}
	}
	if s.ranges == nil {
		s.indexRanges()
	}
	now := s.currentSettings()
	for _, a := range n.Addresses {
		one := netip.PrefixFrom(a, a.BitLen())
		if s.ranges.overlap(one) || slices.ContainsFunc([]netip.Prefix{now.IPv4Pool.CIDR, now.IPv6Pool.CIDR, now.ServiceIPv4, now.ServiceIPv6}, one.Overlaps) {
			return n, fmt.Errorf("node %s: address %s is in a range for endpoints or services", n.Name, a)
		}
	}
	var before []netip.Prefix
	if old, ok := lookup(s.nodes, n.Name); ok {
		before = old.EndpointCIDRs
	}
	s.ranges.count(before, -1)
	defer s.ranges.count(before, 1)
	for _, r := range n.EndpointCIDRs {
		if s.ranges.overlap(r) {
			return n, fmt.Errorf("node %s: range %s overlaps one of another node", n.Name, r)
		}
	}
	return n, nil
}

func (s *State) setRemoteNode(c *change, n Node) {
	n.NextEndpointID, n.Revision = 1, c.rev
	var before []netip.Prefix
	if old, ok := lookup(s.nodes, n.Name); ok {
		before = old.EndpointCIDRs
		s.removeOwner(old.Addresses)
		s.noteBackendsAt(old.Addresses)
	}
	s.ranges.count(before, -1)
	s.ranges.count(n.EndpointCIDRs, 1)
	s.setOwner(n.Addresses, owner(n.Name))
	s.noteBackendsAt(n.Addresses)
	s.putNode(n)
}

func (s *State) removeRemoteNode(c *change, n *Node) {
	s.removeEndpointsOf(c, n.Name)
	s.removeOwner(n.Addresses)
	s.noteBackendsAt(n.Addresses)
	if s.ranges != nil {
		s.ranges.count(n.EndpointCIDRs, -1)
	}
	s.note(Change{Kind: ChangeNode, name: n.Name})
	s.indexMachine(n.Name, nil)
	remove(s, s.nodes, &s.write.node, n.Name)
}

// remoteNeed returns the need for an identity that workloads of another cluster have. It is
// nil if their labels are not valid, or name a third cluster.
func remoteNeed(x *Cluster, pb *eventpb.LabelSet, labelLimit int) *identityNeed {
	if len(pb.GetLabels()) > 2*labelLimit {
		return nil
	}
	var labels policy.Labels
	for _, text := range pb.GetLabels() {
		l, err := policy.ParseLabel(text)
		if err != nil || l.Source != policy.SourceK8s || l.String() != text || l.Key == policy.KeyCluster && l.Value != x.Name {
			return nil
		}
		labels = append(labels, l)
	}
	own := policy.Label{Source: policy.SourceK8s, Key: policy.KeyCluster, Value: x.Name}
	if !slices.Contains(labels, own) || !policy.NewLabels(labels...).Equal(labels) {
		return nil
	}
	return &identityNeed{labels: labels, key: string(labelKey(nil, labels)), remote: true}
}

// remoteEndpoint checks what another cluster reports about an endpoint, and makes the
// endpoint's row without an identity.
func remoteEndpoint(cluster string, pb *eventpb.RemoteEndpoint) (Endpoint, error) {
	ref := EndpointRef{pb.GetRef().GetNamespace(), pb.GetRef().GetName()}
	if err := checkRef(ref); err != nil {
		return Endpoint{}, err
	}
	if err := policy.CheckName(pb.Node); err != nil {
		return Endpoint{}, fmt.Errorf("node: %w", err)
	}
	e := Endpoint{Ref: EndpointRef{cluster + clusterSep + ref.Namespace, ref.Name}, Incarnation: pb.Revision, Node: cluster + clusterSep + pb.Node}
	for i, b := range pb.Addresses {
		a, err := parseAddr(b)
		if err != nil {
			return e, fmt.Errorf("addresses[%d]: %w", i, err)
		}
		if a.Is4() {
			e.IPv4 = a
		} else {
			e.IPv6 = a
		}
	}
	if len(e.addresses()) != len(pb.Addresses) || len(pb.Addresses) == 0 {
		return e, errors.New("addresses: want one address, or one IPv4 and one IPv6 address")
	}
	var err error
	e.NamedPorts, err = namedPorts(pb.NamedPorts)
	return e, err
}

// setRemoteEndpoint skips an endpoint whose address is not in a range of its node, or
// belongs to somebody else.
func (s *State) setRemoteEndpoint(c *change, x *Cluster, pb *eventpb.RemoteEndpoint, n *identityNeed) {
	e, err := remoteEndpoint(x.Name, pb)
	if err != nil || n == nil {
		return
	}
	node, ok := lookup(s.nodes, e.Node)
	if !ok {
		return
	}
	key := e.Ref.key()
	for _, a := range e.addresses() {
		if has := s.ownerOf(a); has != "" && has != owner(key) || !slices.ContainsFunc(node.EndpointCIDRs, func(r netip.Prefix) bool { return r.Contains(a) }) {
			return
		}
	}
	cell, replaces := s.endpointCell(e.Ref)
	old := new(Endpoint)
	if replaces {
		old = &cell.row
	}
	if e.Identity, err = s.exchangeIdentity(c, old.Identity, n); err != nil {
		return
	}
	e.Created, e.Revision, e.IdentityRevision = c.rev, c.rev, c.rev
	if replaces {
		e.Created = old.Created
		if e.Identity == old.Identity {
			e.IdentityRevision = old.IdentityRevision
		}
	}
	s.removeOwner(old.claimed())
	s.setOwner(e.claimed(), owner(key))
	s.putEndpoint(key, e)
}

// setRemoteBackends skips backends at addresses that do not belong to the other cluster. It
// drops their topology hints, which are for clients in that cluster.
func (s *State) setRemoteBackends(c *change, x *Cluster, p *eventpb.BackendsChanged) {
	ref := p.GetRef()
	if policy.CheckNamespace(ref.GetNamespace()) != nil || policy.CheckName(strings.TrimPrefix(ref.GetName(), selectedPrefix)) != nil {
		return
	}
	said := &eventpb.BackendsChanged{Service: p.Service, Ports: p.Ports, Replace: p.Replace, Removed: p.Removed}
	for _, b := range p.Changed {
		a, ok := netip.AddrFromSlice(b.GetAddress())
		if !ok || !x.holds(netip.PrefixFrom(a, a.BitLen())) && s.ownerOf(a).node() != x.Name+clusterSep+b.Node {
			continue
		}
		said.Changed = append(said.Changed, withoutHints(b))
	}
	next := BackendList{Ref: BackendsRef{ref.Namespace, x.Name + clusterSep + ref.Name}, Service: p.Service}
	_ = s.changeList(c, next, said) // a wrong list is skipped
}
