package epoch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/log"
)

// Times of a claim. They decide only which node begins an epoch, never whether one begins.
const (
	// claimFor is how long others have to outbid a claim.
	claimFor = 5 * time.Second
	// claimEnds is when a claim that its node has not used no longer counts.
	claimEnds = 4 * claimFor
)

// Self is what a node knows about itself. For a machine without a log only MayVote is set.
type Self struct {
	ID, Authority string // as in [Mark]
	Epoch         uint64
	Revision      log.Revision
	Voters        []Voter // the last ones that it knows
	MayVote       bool
	Votes         bool
	HasLeader     bool
	// Token is set while the node is the leader. It is for [Record.Token].
	Token string
}

// leadsVotersOf reports whether the node leads a cluster with one of the record's voters. If such a record names another
// CA, the cluster has rotated its CA.
func (s Self) leadsVotersOf(r Record) bool { return s.Token != "" && s.knowsVotersOf(r) }

func (s Self) knowsVotersOf(r Record) bool {
	return slices.ContainsFunc(r.Voters, func(v Voter) bool {
		return v.ID != "" && slices.ContainsFunc(s.Voters, func(own Voter) bool { return own.ID == v.ID })
	})
}

// Action is what a node has to do.
type Action int

// The results of [Watcher.Step].
const (
	Stay  Action = iota
	Join         // join the cluster of Record, or return to it
	Begin        // begin the epoch of Record, which this node has won
	// Retire tells a voter that the orchestrator no longer knows it, so that it should give its vote away.
	Retire
	Send    // hand the log over to Receivers
	Receive // take the log of Peer, and call [Watcher.Received]
)

// Decision is the result of [Watcher.Step].
type Decision struct {
	Action Action
	Record Record
	Lost   []Voter // with Begin: the voters that are gone
	// Servers has, with Join, the ids of the only servers that may see the node's proof; nil: any node of the cluster.
	Servers []string
	// Outdated says that a newer epoch than the node's has begun.
	Outdated bool
	// Waits says what the node waits for, for people; empty: nothing.
	Waits string

	Receivers []Peer // with Send
	Peer      Peer   // with Receive
	Offers    int    // with Receive: how many workers offer their logs
	Inherits  bool   // with Begin: the node continues the log that it has received

	offer   Offer   // for the next mark
	request Request // for the next mark
	chosen  Offer   // that of Peer
}

// Watcher keeps one node in the current epoch. It is not safe for concurrent use.
//
// An epoch begins only by a Swap that raises Record.Epoch or Record.Reserved, and only one log uses the number. So
// each epoch has one log. A node joins only an epoch above its own, so it never goes back.
type Watcher struct {
	Registry Registry
	Node     string
	// Pin returns the authority that a token names, or "" if the token is not valid.
	Pin func(token string) string
	// Key names this machine's key for a handover. Address is where it can receive a log.
	Key, Address string

	handover     handover
	marked       *Mark // as stored
	controlPlane bool  // this machine belongs to the control plane
	claim        Claim // the last one that was seen
	claimSeen    time.Time
}

// Step looks at the registry once. A worker that has a leader does not, so nodes cause no load while all is well.
func (w *Watcher) Step(ctx context.Context, self Self, now time.Time) (d Decision, err error) {
	var gone []Voter
	if !self.HasLeader {
		gone, err = w.missing(ctx, self.Voters, func(Mark) bool { return false })
	}
	lost := noQuorum(self.Voters, gone)
	if err == nil {
		err = w.mark(ctx, self, lost)
	}
	if err == nil && (!self.HasLeader || self.Votes) {
		d, err = w.decide(ctx, self, lost, now)
	}
	if err == nil && d.Action == Join {
		d.Servers, err = w.trustedServers(ctx)
	}
	switch {
	case errors.Is(err, ErrConflict):
		return Decision{}, nil
	case errors.Is(err, ErrUnknown) && self.Votes:
		return Decision{Action: Retire}, err
	case err != nil:
		return Decision{}, err
	}
	d.Lost = gone
	w.handover.offer = d.offer
	w.handover.request = d.request
	return d, nil
}

// mark stores what the node says about itself, if that has changed.
func (w *Watcher) mark(ctx context.Context, self Self, lost bool) error {
	if w.marked == nil && self.MayVote {
		m, err := w.Registry.Machine(ctx, w.Node)
		if err != nil {
			return err
		}
		w.controlPlane = m != nil && m.ControlPlane
	}
	if w.marked == nil && !self.Votes && !w.controlPlane {
		if err := w.Registry.Resign(ctx); err != nil {
			return err
		}
	}
	mark := Mark{ID: self.ID, Authority: self.Authority, Lost: lost, Leaderless: self.Votes && !self.HasLeader}
	mark.Offer = w.handover.offer
	mark.Request = w.handover.request
	if w.controlPlane {
		ids := make([]string, len(self.Voters))
		for i, v := range self.Voters {
			ids[i] = v.ID
		}
		slices.Sort(ids)
		mark.Voters = strings.Join(ids, " ")
	}
	if w.marked != nil && *w.marked == mark {
		return nil
	}
	if err := w.Registry.SetMark(ctx, mark); err != nil {
		return err
	}
	w.marked = &mark
	return nil
}

func (w *Watcher) decide(ctx context.Context, self Self, lost bool, now time.Time) (Decision, error) {
	switch m, err := w.Registry.Machine(ctx, w.Node); {
	case err != nil:
		return Decision{}, err
	case m == nil:
		return Decision{}, fmt.Errorf("%w: it was deleted", ErrUnknown)
	case m.Mark == nil || *m.Mark != *w.marked: // the machine has registered again
		w.marked = nil
		return Decision{}, nil
	}
	r, err := w.Registry.Read(ctx)
	if err != nil {
		return Decision{}, err
	}
	if r.Claim != w.claim || now.Sub(w.claimSeen) > 2*claimEnds {
		w.claim, w.claimSeen = r.Claim, now
	}
	same := r.Token != "" && w.Pin(r.Token) == self.Authority
	otherAuthority := r.Token != "" && !same
	switch {
	case self.ID == "":
		return w.enter(ctx, self, r, now)
	case r.Epoch > self.Epoch && (!same || self.Votes):
		d, err := w.enter(ctx, self, r, now)
		d.Outdated = true
		return d, err
	case r.Epoch == self.Epoch && otherAuthority && !self.leadsVotersOf(r):
		return Decision{}, w.otherLog(ctx, self, r)
	case self.Token != "":
		return Decision{}, w.publish(ctx, self, r, same)
	case !lost:
		return Decision{}, nil
	}
	if works, err := w.mayWork(ctx, r, self.Revision >= r.Revision); err != nil || (same && works) {
		if slices.ContainsFunc(r.Voters, func(v Voter) bool { return v.ID == self.ID }) {
			return Decision{}, err
		}
		return Decision{Action: Join, Record: r}, err // the voters have changed while this node was away
	}
	return w.bid(ctx, self, r, now)
}

// otherLog returns the error for a record of the node's epoch that names another CA. It is [ErrForeign] only if the
// control plane vouches for that log, and its voters may work.
func (w *Watcher) otherLog(ctx context.Context, self Self, r Record) error {
	other := fmt.Errorf("the orchestrator names another cluster of epoch %d, which node %s has begun; "+
		"remove varve's state from the nodes of the one that you do not want", r.Epoch, r.Founder)
	if self.knowsVotersOf(r) { // the CA is being rotated
		return other
	}
	if vouched, err := w.isVouched(ctx, r); err != nil || !vouched {
		return cmp.Or(err, other)
	}
	if works, err := w.mayWork(ctx, r, false); err != nil || !works {
		return cmp.Or(err, other)
	}
	return fmt.Errorf("%w: %w", ErrForeign, other)
}

// publish tells others how to join the leader's epoch.
func (w *Watcher) publish(ctx context.Context, self Self, r Record, same bool) error {
	sameEpoch := same && r.Epoch == self.Epoch
	upToDate := sameEpoch && r.Claim == (Claim{}) && slices.Equal(r.Voters, self.Voters)
	if upToDate || len(self.Voters) == 0 {
		return nil
	}
	return w.Registry.Swap(ctx, Record{
		Epoch: self.Epoch, Founder: cmp.Or(r.Founder, w.Node), Token: self.Token, Voters: self.Voters, Revision: self.Revision,
		Reserved: r.Reserved, Version: r.Version,
	})
}

// enter decides for a node that is not in the record's epoch. It joins that epoch if any machine is left of it.
func (w *Watcher) enter(ctx context.Context, self Self, r Record, now time.Time) (Decision, error) {
	vouched, works := true, false
	var err error
	if r.Token != "" {
		vouched, err = w.isVouched(ctx, r)
		if err == nil {
			works, err = w.mayWork(ctx, r, false)
		}
	}
	keeper := ""
	if err == nil && vouched && !works {
		keeper, err = w.keeper(ctx, r)
	}
	beginning := r.Token == "" && keeper != ""
	newVoter := self.ID == "" && self.MayVote
	mayInherit := newVoter && !works && !beginning
	if err == nil && mayInherit {
		if d, ok, err := w.inherit(ctx, r, now); ok || err != nil {
			return d, err
		}
	}
	switch {
	case err != nil:
		return Decision{}, err
	case vouched && works:
		return Decision{Action: Join, Record: r}, nil
	case keeper != "" && r.Token != "":
		return Decision{Action: Join, Record: r, Waits: waitsFor(keeper)}, nil
	case keeper != "":
		return Decision{Waits: waitsFor(keeper)}, nil
	case self.ID == "":
		return w.found(ctx, self, r)
	}
	return w.bid(ctx, self, r, now)
}

func waitsFor(node string) string {
	return fmt.Sprintf("node %s has to start the cluster; if that machine is gone for good, delete its Node", node)
}

// found lets a machine without a log begin an epoch, if no machine has one.
func (w *Watcher) found(ctx context.Context, self Self, r Record) (Decision, error) {
	keeper, err := w.find(ctx, false, (*Machine).hasLog)
	cannotFound := keeper != "" || !self.MayVote
	switch {
	case err != nil:
		return Decision{}, err
	case cannotFound && r.Token == "" && r.Founder == w.Node:
		r.Founder = "" // others must not wait for this machine
		return Decision{}, w.Registry.Swap(ctx, r)
	case keeper != "":
		return Decision{Waits: waitsFor(keeper)}, nil
	case !self.MayVote:
		return Decision{
			Waits: "a node of the control plane has to start the cluster, or one with the label for voters, since this node does not vote",
		}, nil
	}
	next := Record{Founder: w.Node, Version: r.Version}
	if r.Version != "" {
		next.Epoch = r.next()
	}
	return Decision{Action: Begin, Record: next}, w.Registry.Swap(ctx, next)
}

// bid lets the node with the best log begin the next epoch.
func (w *Watcher) bid(ctx context.Context, self Self, r Record, now time.Time) (Decision, error) {
	if !self.MayVote || !self.Votes {
		if d, ok, err := w.offer(ctx, self, r); ok || err != nil {
			return d, err
		}
	}
	own, waited := Claim{Node: w.Node, Epoch: self.Epoch, MayVote: self.MayVote, Revision: self.Revision}, now.Sub(w.claimSeen)
	d := Decision{Waits: "the voters are gone for good, and the nodes choose the one with the longest log"}
	unopposed := r.Claim.Node == "" || r.Claim.Node == w.Node || waited > claimEnds
	switch {
	case r.Claim == own && waited >= claimFor:
		next := Record{Epoch: max(r.next(), self.Epoch+1), Founder: w.Node, Version: r.Version}
		return Decision{Action: Begin, Record: next}, w.Registry.Swap(ctx, next)
	case r.Claim != own && (unopposed || own.beats(r.Claim)):
		r.Claim = own
		return d, w.Registry.Swap(ctx, r)
	}
	return d, nil
}

func (c Claim) beats(other Claim) bool {
	if c.Epoch == other.Epoch && c.MayVote != other.MayVote {
		return c.MayVote
	}
	return cmp.Or(cmp.Compare(c.Epoch, other.Epoch), cmp.Compare(c.Revision, other.Revision)) > 0
}

// Recovery returns why a node with a log begins an epoch.
func (d Decision) Recovery() *Recovery {
	r := &Recovery{Reason: "no machine of the newest epoch was left"}
	var names []string
	for _, v := range d.Lost {
		r.Lost, names = append(r.Lost, v.ID), append(names, v.Name)
	}
	if len(names) > 0 {
		r.Reason = "these voters were gone for good: " + strings.Join(names, ", ")
	}
	return r
}
