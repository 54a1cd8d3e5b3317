package fsm

import (
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Group is a group of machines outside of the cluster that policies use as a peer. A
// provider, such as AWS, says which machines belong to it.
type Group struct {
	ID       string
	Group    *policy.Group
	Members  []GroupMember // sorted by address
	Failure  string        // why the provider's last answer failed; "" if it did not
	Revision log.Revision
}

// GroupMember is an address of a group, and the name of the machine that has it.
type GroupMember struct {
	Addr    netip.Addr
	Machine string
}

// Groups yields the groups of machines, sorted by id.
func (v View) Groups() iter.Seq[*Group] { return all(v.tables().groups) }

// Group finds a group of machines by policy.Group.ID.
func (v View) Group(id string) (*Group, bool) { return lookup(v.tables().groups, id) }

// Member finds the member of the group that has an address.
func (g *Group) Member(a netip.Addr) (GroupMember, bool) {
	i, ok := slices.BinarySearchFunc(g.Members, a, GroupMember.compare)
	if !ok {
		return GroupMember{}, false
	}
	return g.Members[i], true
}

func (m GroupMember) compare(a netip.Addr) int { return m.Addr.Compare(a) }

// Limits of a group.
const (
	maxGroupMembers = 32768
	maxMachine      = 128 // bytes
	maxGroupFailure = 512 // bytes
)

// groupChanged changes the members that the event names, and keeps all others.
func (s *State) groupChanged(c *change, p *eventpb.GroupChanged) error {
	g, removed, err := groupRow(p)
	if err != nil {
		return err
	}
	old, ok := lookup(s.groups, g.ID)
	if ok {
		g.Members = mergeMembers(old.Members, g.Members, removed)
	}
	if n := len(g.Members); n > maxGroupMembers {
		return fmt.Errorf("group %s: %d addresses, at most %d are allowed", g.Group, n, maxGroupMembers)
	}
	g.Revision = c.rev
	put(s, s.groups, &s.write.group, g.ID, g)
	s.resolveAgain(isMachineGroup)
	return nil
}

// groupForgotten removes a group. Policies that still refer to it then match none of its
// machines.
func (s *State) groupForgotten(p *eventpb.GroupForgotten) error {
	if _, ok := lookup(s.groups, p.Id); !ok {
		return fmt.Errorf("group %.80q: does not exist", p.Id)
	}
	remove(s, s.groups, &s.write.group, p.Id)
	s.resolveAgain(isMachineGroup)
	return nil
}

// machinesOf returns the addresses of a group; false if no provider has reported them yet.
func (s *State) machinesOf(g *policy.Group) (peers []policy.Peer, ok bool) {
	known, ok := lookup(s.groups, g.ID())
	if !ok {
		return nil, false
	}
	for _, m := range known.Members {
		peers = append(peers, policy.Peer{CIDR: netip.PrefixFrom(m.Addr, m.Addr.BitLen())})
	}
	return peers, true
}

func groupRow(p *eventpb.GroupChanged) (g Group, removed []netip.Addr, err error) {
	if g.Group, err = policy.GroupFromPB(p.GetGroup()); err != nil {
		return g, nil, fmt.Errorf("group: %w", err)
	}
	g.ID, g.Failure = p.Id, p.Failure
	if want := g.Group.ID(); g.ID != want {
		return g, nil, fmt.Errorf("id: %.80q, want %s", g.ID, want)
	}
	if err := checkPhrase(g.Failure, maxGroupFailure); err != nil {
		return g, nil, fmt.Errorf("failure: %w", err)
	}
	for i, m := range p.Members {
		a, err := parseAddr(m.GetAddress())
		if err == nil {
			err = checkPhrase(m.GetMachine(), maxMachine)
		}
		if err == nil && i > 0 && g.Members[i-1].Addr.Compare(a) >= 0 {
			err = errors.New("want ascending addresses, each only once")
		}
		if err != nil {
			return g, nil, fmt.Errorf("members[%d]: %w", i, err)
		}
		g.Members = append(g.Members, GroupMember{a, m.Machine})
	}
	for i, b := range p.Removed {
		a, err := parseAddr(b)
		if err == nil && i > 0 && removed[i-1].Compare(a) >= 0 {
			err = errors.New("want ascending addresses, each only once")
		}
		if err != nil {
			return g, nil, fmt.Errorf("removed[%d]: %w", i, err)
		}
		removed = append(removed, a)
	}
	return g, removed, nil
}

// checkPhrase checks a text that only people read.
func checkPhrase(s string, most int) error {
	if len(s) > most {
		return fmt.Errorf("%d bytes, at most %d are allowed", len(s), most)
	}
	if i := strings.IndexFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }); i >= 0 {
		return fmt.Errorf("%q: byte %d is not printable", s, i)
	}
	return nil
}

// mergeMembers adds the changed members to the old ones or replaces them, and leaves out
// those that were removed.
func mergeMembers(old, changed []GroupMember, removed []netip.Addr) []GroupMember {
	out := slices.Clone(changed)
	for _, m := range old {
		_, gone := slices.BinarySearchFunc(removed, m.Addr, netip.Addr.Compare)
		_, again := slices.BinarySearchFunc(changed, m.Addr, GroupMember.compare)
		if !gone && !again {
			out = append(out, m)
		}
	}
	slices.SortFunc(out, func(a, b GroupMember) int { return a.compare(b.Addr) })
	return out
}

func canonGroup(b []byte, g *Group) []byte {
	b = appendString(appendString(b, g.ID), g.Group.String())
	b = appendUint(b, uint64(len(g.Members)))
	for _, m := range g.Members {
		b = appendString(appendAddr(b, m.Addr), m.Machine)
	}
	return appendUint(appendString(b, g.Failure), uint64(g.Revision))
}

func groupPB(g *Group) *eventpb.SnapshotGroup {
	pb := &eventpb.GroupChanged{Id: g.ID, Group: g.Group.PB(), Failure: g.Failure}
	for _, m := range g.Members {
		pb.Members = append(pb.Members, &eventpb.GroupMember{Address: m.Addr.AsSlice(), Machine: m.Machine})
	}
	return &eventpb.SnapshotGroup{Group: pb, Revision: uint64(g.Revision)}
}

func (l *loader) group(pb *eventpb.SnapshotGroup) error {
	g, removed, err := groupRow(pb.GetGroup())
	switch {
	case err != nil:
		return err
	case len(removed) > 0 || len(g.Members) > maxGroupMembers:
		return errors.New("the group is not complete")
	}
	if err := l.next(sectionGroups, g.ID); err != nil {
		return err
	}
	g.Revision = log.Revision(pb.Revision)
	put(l.s, l.s.groups, &l.s.write.group, g.ID, g)
	return l.revisions(pb.Revision)
}
