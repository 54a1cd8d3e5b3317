//go:build linux

package nodes

import (
	"context"
	"os"
	"slices"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
)

// readVoters finds the nodes that may lead without this one, and whether this one still has what a voter needs.
func (s *Stored) readVoters(ctx context.Context, promoted bool) {
	voters, err := member.ReadVoters(s.Path)
	damaged := s.lost(member.VotersFile, err)
	onlyMember := len(s.raft.Voters) == 1 && s.raft.Voters[0].ID == s.ID.ServerID
	missing := len(voters) == 0 && !onlyMember
	if s.copied == nil && (damaged || missing) {
		voters = s.possibleVoters(ctx)
		if len(voters) > 0 || damaged {
			s.rebuild(member.VotersFile, func() error { return member.WriteVoters(s.path(member.VotersFile), voters) })
		}
	}
	s.addOthers(voters)
	own := slices.IndexFunc(voters, func(v member.Peer) bool { return v.ID == s.ID.ServerID })
	if own >= 0 && voters[own].Address != "" && !isOwnHost(voters[own].Address) {
		s.state(ctx) // the machine may be a clone
	}
	usesRaft := s.Voter && !s.Decided && !s.busy
	if usesRaft {
		s.repairRaft(ctx)
	}
	switch {
	case !usesRaft, s.LostRaft != "":
	case s.copied != nil:
	case onlyMember && s.raft.Voters[0].Address == s.ID.ServerID && len(s.others) > 0:
		s.copied = new(epoch.Copy) // the log of a release's backup has no mark, but a member without an address
	case s.raft.HasRaft || promoted:
	case len(s.others) > 0 && own < 0: // it was a worker, or about to get a vote; if the leader still wants that, it says so again
		s.Voter = false
		s.rebuild(member.WorkerFile, func() error { return os.WriteFile(s.path(member.WorkerFile), nil, 0o640) })
	case len(s.others) > 0 || s.hasRun():
		s.LostRaft = s.path("log") + " has none of them"
	}
	if s.LostRaft != "" && s.copied == nil { // the list in the file may be a moment behind
		hasEntries := s.raft.HasRaft && s.raft.LostEntries == nil
		if all := s.possibleVoters(ctx); hasEntries || len(all) >= 2 {
			s.addOthers(all)
		}
	}
}

// repairRaft plans the repair of Raft's files, or notes that they are lost.
func (s *Stored) repairRaft(ctx context.Context) {
	if s.raft.MayHaveLost() {
		s.state(ctx)
	}
	switch {
	case !s.raft.NeedsRepair():
	case !s.raft.Repairable():
		s.LostRaft = s.raft.Damage().Error()
	case s.raft.Damage() == nil:
		s.rebuild("", func() error { return s.raft.Repair(ctx) })
	case s.raft.LostEntries == nil:
		s.rebuild("log/raft.db", func() error { return s.raft.Repair(ctx) })
	default:
		s.rebuild("log/wal", func() error { return s.raft.Repair(ctx) })
	}
}

// possibleVoters returns the voters that Raft names. Without its entries, these are all other nodes that may vote.
func (s *Stored) possibleVoters(ctx context.Context) (all []member.Peer) {
	view := s.state(ctx)
	if s.Voter && len(s.raft.Voters) > 0 && s.raft.LostEntries == nil {
		for _, m := range s.raft.Voters {
			v := member.Peer{ID: m.ID, Name: m.ID}
			if node, ok := view.NodeByServer(m.ID); ok {
				v.Name, v.Address = node.Name, node.PeerAddress
			}
			all = append(all, v)
		}
		return all
	}
	return s.votersOf(new(epoch.Copy))
}

func (s *Stored) votersOf(c *epoch.Copy) (all []member.Peer) {
	for _, v := range c.OtherVoters(s.View, s.ID.Node) {
		all = append(all, member.Peer{ID: v.ID, Name: v.Name, Address: v.Address})
	}
	return all
}

func (s *Stored) addOthers(voters []member.Peer) {
	for _, v := range voters {
		if v.ID != s.ID.ServerID && !slices.ContainsFunc(s.others, func(p member.Peer) bool { return p.ID == v.ID }) {
			s.others = append(s.others, v)
		}
	}
}

// addListed adds the hosts of the setting `join`. The cluster may have grown since the copy was made.
func (s *Stored) addListed(n JoinConfig) {
	if !s.Copy && !s.Copied {
		return
	}
	unknown := slices.DeleteFunc(Addresses(n.Join), func(address string) bool { return IsShared(address, n.ClusterAddress) })
	for node := range s.View.Nodes() {
		unknown = slices.DeleteFunc(unknown, func(address string) bool { return !node.Left && address == node.PeerAddress })
	}
	for _, address := range unknown {
		s.listed = append(s.listed, member.Peer{Name: address, Address: address})
	}
	if s.Copy && IsShared(n.Join, n.ClusterAddress) {
		s.Others = append(s.Others, unknown...)
	}
}
