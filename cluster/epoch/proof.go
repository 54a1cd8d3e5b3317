package epoch

import (
	"context"
	"net/netip"
	"slices"
	"strings"
)

// missing returns the voters that are gone for good: the machine was deleted, or says that it is no longer that
// server. A machine that is only silent is not gone. also says which other marks count.
func (w *Watcher) missing(ctx context.Context, voters []Voter, also func(Mark) bool) (gone []Voter, err error) {
	for _, v := range voters {
		m, err := w.Registry.Machine(ctx, v.Name)
		if err != nil {
			return nil, err
		}
		marked := m != nil && m.Mark != nil
		markedGone := marked && (m.Mark.ID != v.ID || also(*m.Mark))
		if m == nil || markedGone {
			gone = append(gone, v)
		}
	}
	return gone, nil
}

// noQuorum reports whether the voters that are left can never elect a leader.
func noQuorum(voters, gone []Voter) bool {
	return len(gone) > 0 && len(voters)-len(gone) <= len(voters)/2
}

// mayWork reports whether the record names voters that may still have a quorum. Both the record and a node can have an
// outdated list. If the node's log is at least as new as the record, it believes only voters that have a leader.
func (w *Watcher) mayWork(ctx context.Context, r Record, upToDate bool) (bool, error) {
	if len(r.Voters) == 0 || r.Voters[0].Name == "" {
		return false, nil
	}
	gone, err := w.missing(ctx, r.Voters, func(m Mark) bool { return m.Lost || (upToDate && m.Leaderless) })
	return !noQuorum(r.Voters, gone), err
}

// find returns the name of another machine that matches, or "".
func (w *Watcher) find(ctx context.Context, controlPlane bool, match func(*Machine) bool) (string, error) {
	for m, err := range w.Registry.Machines(ctx, controlPlane) {
		if err != nil {
			return "", err
		}
		if m.Name != w.Node && match(m) {
			return m.Name, nil
		}
	}
	return "", nil
}

// isVouched reports whether a record's authority is that of the control plane. With the chart of an older release,
// any node can write the record. Without nodes on the control plane, every node may vote anyway.
func (w *Watcher) isVouched(ctx context.Context, r Record) (bool, error) {
	vouched := true
	for m, err := range w.Registry.Machines(ctx, true) {
		switch {
		case err != nil:
			return false, err
		case m.Mark == nil || m.Mark.ID == "":
		case m.Mark.Authority == w.Pin(r.Token):
			return true, nil
		default:
			vouched = false
		}
	}
	return vouched, nil
}

// trustedServers returns the server ids of the control plane, and of the voters that it knows. Any node may have written an
// address into the record. A worker that got the proof of a control plane node could join as a voter with it.
// The result is nil if the control plane has no log.
func (w *Watcher) trustedServers(ctx context.Context) (ids []string, _ error) {
	for m, err := range w.Registry.Machines(ctx, true) {
		if err != nil {
			return nil, err
		}
		if m.Mark != nil && m.Mark.ID != "" {
			ids = append(append(ids, m.Mark.ID), strings.Fields(m.Mark.Voters)...)
		}
	}
	return ids, nil
}

// keeper returns another machine that has, or is about to have, the log of the record's epoch; "" if none is left.
func (w *Watcher) keeper(ctx context.Context, r Record) (string, error) {
	if r.Token == "" {
		if r.Founder == "" || r.Founder == w.Node {
			return "", nil
		}
		m, err := w.Registry.Machine(ctx, r.Founder)
		if m == nil {
			return "", err
		}
		return r.Founder, nil
	}
	return w.find(ctx, false, func(m *Machine) bool {
		if m.Mark != nil {
			return m.Mark.Authority == w.Pin(r.Token)
		}
		return r.Epoch == 0 && (m.Ran || slices.ContainsFunc(r.Voters, func(v Voter) bool {
			at, err := netip.ParseAddrPort(v.Address)
			return err == nil && slices.Contains(m.Addresses, at.Addr())
		}))
	})
}
