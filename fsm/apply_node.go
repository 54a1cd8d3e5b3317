package fsm

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// nodeJoined stores the description of a node, for the first time or again. The node's
// counters go on, even if it had left: its agent continues the numbers of its facts from
// Node.JournalSeq in the View, and no endpoint id is used twice. If another machine takes
// the name, that machine starts again at 1.
func (s *State) nodeJoined(c *change, j *eventpb.NodeJoined) error {
	founds := tree(s.nodes).Len() == 0
	n, err := nodeRow(j, s.corrected(CorrectionExactPeers) || founds && j.GetCorrections().GetExactPeers())
	if err == nil {
		n.Keys, err = s.nodeKeys(c, j)
	}
	if err != nil {
		return err
	}
	if sender := c.event.Origin.ServerId; sender != "" && n.ServerID != "" && sender != n.ServerID {
		return fmt.Errorf("node %s: server_id: %q, but the event comes from server %s", n.Name, n.ServerID, sender)
	}
	if name, taken := tree(s.servers).Get(n.ServerID); taken && name != n.Name {
		return fmt.Errorf("node %s: server_id: server %s is already in the cluster as node %s; remove that node first", n.Name, n.ServerID, name)
	}
	upgrade := s.upgrade
	if founds && len(j.Vocabulary) > 0 {
		if upgrade, err = newUpgrade(j.Version, j.Vocabulary, c.rev); err != nil {
			return err
		}
	}
	if err := s.setNode(c, n, j.FromPools); err != nil {
		return err
	}
	if founds {
		s.upgrade = upgrade
		s.enable(c, CorrectionsIn(j.Corrections))
	}
	return nil
}

// nodeUpdated changes addresses and ranges. It keeps what only a nodeJoined event has.
func (s *State) nodeUpdated(c *change, u *eventpb.NodeUpdated) error {
	n, err := nodeRow(&eventpb.NodeJoined{
		Name: u.Name, Addresses: u.Addresses, EndpointCidrs: u.EndpointCidrs, KubeApiserver: u.KubeApiserver, PolicyAuditMode: u.PolicyAuditMode,
	}, false)
	if err != nil {
		return err
	}
	if err := s.checkMember(n.Name); err != nil {
		return err
	}
	old, _ := lookup(s.nodes, n.Name)
	for _, a := range old.TunnelAddresses {
		if slices.Contains(n.Addresses, a) {
			n.TunnelAddresses = append(n.TunnelAddresses, a)
		}
	}
	n.Keys, n.PeerAddress, n.Version, n.Zone, n.Worker = old.Keys, old.PeerAddress, old.Version, old.Zone, old.Worker
	n.Labels, n.Native, n.LocalAddresses, n.Enforcement, n.LBMode = old.Labels, old.Native, old.LocalAddresses, old.Enforcement, old.LBMode
	n.Gateways, n.Settings = old.Gateways, old.Settings
	return s.setNode(c, n, false)
}

// nodeLeft also removes the node's endpoints: without their node nobody can reach them, and
// nobody else could report that they are gone. It revokes the node's certificate as well.
// The row of the node stays, for its counters.
func (s *State) nodeLeft(c *change, l *eventpb.NodeLeft) error {
	if err := s.checkMember(l.Name); err != nil {
		return err
	}
	s.removeEndpointsOf(c, l.Name)
	n, _ := lookup(s.nodes, l.Name)
	before, row := *n, *n
	s.removeOwner(row.Addresses)
	s.noteBackendsAt(row.Addresses)
	if s.ranges != nil {
		s.ranges.count(row.EndpointCIDRs, -1)
	}
	s.removeCredential(row.ServerID)
	row.Left, row.Encryption, row.OrchestratorLabels, row.Revision = true, nil, nil, c.rev
	s.putNode(row)
	s.setCondition(c, Condition{Node: l.Name})
	s.followMachines(c, &before, &row)
	return nil
}

func (s *State) nodeLabelled(l *eventpb.NodeLabelled) error {
	if err := s.checkMember(l.Name); err != nil {
		return err
	}
	if err := checkLabels(l.Labels, s.labelLimit()); err != nil {
		return fmt.Errorf("node %s: %w", l.Name, err)
	}
	n, _ := lookup(s.nodes, l.Name)
	row := *n
	row.OrchestratorLabels = l.Labels
	s.noteServicesOfNodes(n, &row)
	s.putNode(row)
	return nil
}

func (s *State) checkMember(name string) error {
	if n, ok := lookup(s.nodes, name); !ok || n.Left {
		return fmt.Errorf("node %.80q: is not in the cluster", name)
	}
	return nil
}

// serverOf returns the id of the machine that appended the event; "" if the event does not
// say.
func serverOf(e *eventpb.Event) string {
	return cmp.Or(e.Origin.ServerId, e.GetNodeJoined().GetServerId())
}

// isOtherServer reports whether server is not the machine that has, or had, this node's name.
func (n *Node) isOtherServer(server string) bool {
	return server != "" && n.ServerID != "" && server != n.ServerID
}

func (s *State) setNode(c *change, n Node, fromPools bool) error {
	for _, a := range n.Addresses {
		if has := s.ownerOf(a); has != "" && has != owner(n.Name) && clusterOf(has.node()) == "" {
			return fmt.Errorf("node %s: address %s already belongs to %s", n.Name, a, has)
		}
	}
	n.NextEndpointID = 1
	old, known := lookup(s.nodes, n.Name)
	live := known && !old.Left
	if !live {
		if known && n.ServerID != "" && n.ServerID == old.ServerID {
			return fmt.Errorf("node %s: server %s was removed from the cluster; to join again it needs a new token", n.Name, n.ServerID)
		}
		if err := s.refuseInDraft("node " + n.Name + ", a new one"); err != nil {
			return err
		}
	}
	var ranges []netip.Prefix
	var added int
	if live {
		ranges, added = old.EndpointCIDRs, old.AddedRanges
		n.OrchestratorLabels = old.OrchestratorLabels
		n.ServerID = cmp.Or(n.ServerID, old.ServerID)
		// A worker stays a worker: a node cannot give itself the right to vote.
		n.Worker = n.Worker || old.Worker
		if !old.isOtherServer(n.ServerID) {
			n.Encryption = old.Encryption
		}
	}
	if err := s.assignRanges(&n, ranges, added, fromPools); err != nil {
		return err
	}
	if known {
		n.NextEndpointID = old.NextEndpointID
		if !old.isOtherServer(n.ServerID) {
			n.JournalSeq, n.DNSSeq = old.JournalSeq, old.DNSSeq
		}
	}
	if live {
		s.removeOwner(old.Addresses)
	}
	for _, a := range n.Addresses {
		// Another cluster may claim the address of a machine. That must not keep the
		// machine from joining this cluster.
		if other, ok := lookup(s.nodes, s.ownerOf(a).node()); ok && other.Cluster() != "" {
			s.removeRemoteNode(c, other)
		}
	}
	s.setOwner(n.Addresses, owner(n.Name))
	n.Revision = c.rev
	moved := live && n.Zone != old.Zone
	if known {
		s.noteBackendsAt(old.Addresses)
	}
	s.noteBackendsAt(n.Addresses)
	s.noteServicesOfNodes(old, &n)
	s.noteLBMode(old, &n)
	s.noteHostPortsOfNode(old, &n)
	var before Node // putNode may overwrite the old row
	if live {
		before = *old
	}
	s.putNode(n)
	if live {
		s.followMachines(c, &before, &n)
	}
	if moved {
		s.reselectNode(c, n.Name)
	}
	return nil
}
