package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// maxLearnerLag is how many events a learner may lack when it becomes a voter. It gets them in a moment.
const maxLearnerLag = 1000

// Report is a node's own description of its state.
type Report struct {
	Revision log.Revision
	Enforced log.Revision // of the tables in its kernel
	Chain    log.Hash     // of its log at Revision
	Digest   log.Hash     // of its state at Revision
	First    log.Revision // the oldest revision in its history
	Problems []string
	Time     time.Time // by its clock
	Voter    bool      // it replicates the log with Raft, or is ready to
	// Vocabulary is the id of the set of events that it can read.
	Vocabulary string
	// UpgradeWait is how long its settings keep an upgrade unfinished.
	UpgradeWait time.Duration
}

// receivedReport is a report with the time when it arrived.
type receivedReport struct {
	Report
	at       time.Time
	diverged bool // the node has events that the leader lacks
	forgot   bool // see lostRaftLog
}

// Coordinator tracks the other nodes while this voter is the leader, and chooses the voters. Nodes report only to
// the leader, so a new leader starts with no reports.
type Coordinator struct {
	Log          *raftlog.Log
	Self         string // server id of this node
	Voters       int    // how many nodes should vote if there are enough: 3 or 5
	Timers       Timers
	Clock        *Clock
	Vocabularies *Vocabularies
	Logger       *slog.Logger

	mu          sync.Mutex
	reports     map[string]receivedReport // by server id
	chosen      map[string]bool           // the nodes that should vote, by server id
	leaderSince time.Time                 // since when this node is the leader; zero: it is not
	roll        roll
	cutOff      map[string]time.Time // when a node last said that it cannot connect to this leader, by server id
	reconnected map[string]time.Time // when a voter was last told to connect again, by server id
}

// Leads returns whether this node is the leader, and otherwise the id of the leader.
func (c *Coordinator) Leads() (leader string, ok bool) {
	leader, _ = c.Log.Leader()
	return leader, leader == c.Self
}

// HandleReport handles a node's report. vote says whether the node must replicate the log with Raft. A voter must
// continue until it is no longer a member of Raft. If it stopped earlier, the others could lack a quorum. If
// another node is the leader, the error names it.
//
// hasOtherEvents says whether the node has events that the leader lacks, as after `varve cluster recover`. Such
// a node gets no vote: it would stop, and the others could lack a quorum. Hear asks only if that matters.
func (c *Coordinator) HandleReport(id string, r Report, hasOtherEvents func() bool) (vote bool, err error) {
	if leader, ok := c.Leads(); !ok {
		return false, NotLeader(leader, "")
	}
	_, member := c.members()[id]
	return c.record(id, r, member, hasOtherEvents), nil
}

// record stores the report of a node, which may be a member of Raft, and returns whether the node must
// replicate the log with Raft.
func (c *Coordinator) record(id string, r Report, member bool, hasOtherEvents func() bool) (vote bool) {
	c.mu.Lock()
	wanted, undecided, apart := member || c.chosen[id], c.chosen == nil, c.reports[id].diverged
	c.mu.Unlock()
	apart = (wanted || apart) && hasOtherEvents()

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reports == nil {
		c.reports = map[string]receivedReport{}
	}
	vote = wanted && !apart && !member // see lostRaftLog
	if r.Voter {
		vote = wanted || undecided
	}
	forgot := member && !r.Voter
	r.Voter = r.Voter && vote // after this answer it becomes a worker, and must not be promoted meanwhile
	c.reports[id] = receivedReport{Report: r, at: time.Now(), diverged: apart, forgot: forgot}
	c.roll.hear(id, time.Now())
	c.Vocabularies.setReported(id, r.Vocabulary)
	return vote
}

// members returns the members of Raft by id.
func (c *Coordinator) members() map[string]raftlog.Member {
	all := map[string]raftlog.Member{}
	for _, m := range c.Log.Members() {
		all[m.ID] = m
	}
	return all
}

// Peers returns the voters, for other nodes that ask for them.
func (c *Coordinator) Peers() (all []Peer) {
	view := c.Log.View()
	for _, m := range c.Log.Members() {
		if n, ok := view.NodeByServer(m.ID); ok && m.Voter {
			all = append(all, Peer{ID: m.ID, Name: n.Name, Address: n.PeerAddress})
		}
	}
	return all
}

// MemberNames returns the sorted names of the voters and learners.
func (c *Coordinator) MemberNames() (names []string) {
	view := c.Log.View()
	for _, m := range c.Log.Members() {
		if n, ok := view.NodeByServer(m.ID); ok {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

// Run makes sure that the right nodes vote while this node is the leader, until ctx ends.
func (c *Coordinator) Run(ctx context.Context) {
	t := timing.NewTicker(c.Timers.reconcileEvery())
	defer t.Stop()
	for {
		if _, leads := c.Leads(); !leads {
			c.setLeaderSince(time.Time{})
		} else if err := c.reconcileVoters(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, log.ErrNotLeader) {
			c.Logger.Warn("the voters could not be changed; it is tried again", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-c.Log.LeaderChanged():
		}
	}
}

// setLeaderSince resets what is left from an earlier time as the leader.
func (c *Coordinator) setLeaderSince(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leaderSince.IsZero() != now.IsZero() {
		c.leaderSince, c.reports, c.chosen, c.roll = now, nil, nil, roll{}
		c.Vocabularies.forget()
	}
}

// reconcileVoters makes the next change towards the right set of voters. Only one member changes at a time.
func (c *Coordinator) reconcileVoters(ctx context.Context) error {
	c.setLeaderSince(time.Now())
	c.Vocabularies.findOlder()
	members := c.members()
	c.compareClocks(members)
	view := c.Log.View()
	chosen := c.choose(view, members)
	for id := range members {
		if _, ok := view.NodeByServer(id); !ok && view.Revision() > 0 || c.lostRaftLog(id) {
			return c.removeVoter(ctx, id)
		}
	}
	var waiting, ready []string
	for id := range chosen {
		n, _ := view.NodeByServer(id)
		m, member := members[id]
		r, reported := c.report(id)
		address := string(port.RaftAddress(id, n.PeerAddress))
		switch {
		case member && m.Address != address && n.PeerAddress != "":
			return c.Log.AddLearner(ctx, id, address) // existing voters keep their vote
		case member && m.Voter:
		case !reported || !r.Voter || r.diverged:
			waiting = append(waiting, id) // it is not ready to be a learner
		case !member:
			return c.Log.AddLearner(ctx, id, address)
		case r.Revision+maxLearnerLag < view.Revision() || r.First > c.Log.First():
			waiting = append(waiting, id)
		case time.Since(c.Log.LastContact(id)) > DefaultReportEvery || !r.stores():
			waiting = append(waiting, id) // it would raise the quorum, but could not store entries
		default:
			ready = append(ready, id)
		}
	}
	// Do not add a second voter without a third: with two voters, the cluster would stop when either fails.
	if len(waiting) == 0 {
		for _, id := range ready {
			if err := c.Log.Promote(ctx, id); err != nil {
				return err
			}
		}
	}
	if len(waiting)+len(ready) > 0 {
		return nil // remove no voter before its successor votes
	}
	for id := range members {
		if !chosen[id] {
			return c.removeVoter(ctx, id)
		}
	}
	return nil
}

// lostRaftLog reports whether a member of Raft runs as a worker, as it does when it catches up from a copy. It has
// forgotten its entries and votes. So it is removed, and then added again as a learner.
func (c *Coordinator) lostRaftLog(id string) bool {
	r, _ := c.report(id)
	return r.forgot
}

// removeVoter removes a voter. If that is the leader itself, it hands over leadership, and the next leader
// removes it.
func (c *Coordinator) removeVoter(ctx context.Context, id string) error {
	if id == c.Self {
		return c.Log.TransferLeadership(ctx)
	}
	return c.Log.Remove(ctx, id)
}

// choose returns the nodes that should vote.
func (c *Coordinator) choose(view fsm.View, members map[string]raftlog.Member) map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.roll.follow(view, c.Self, time.Now())
	var present []*fsm.Node
	for id := range members {
		if n, ok := view.NodeByServer(id); ok && !n.Worker {
			present = append(present, n)
		}
	}
	all := c.candidates(present, members)
	if !isSettled(c.Voters, all, c.roll.zones) {
		all = c.candidates(mayVote.In(view), members)
	}
	c.chosen = chooseVoters(c.Voters, all)
	return c.chosen
}

// candidates describes those of some nodes that can get a vote. The caller holds c.mu.
func (c *Coordinator) candidates(nodes []*fsm.Node, members map[string]raftlog.Member) (all []candidate) {
	for _, n := range nodes {
		if n.ServerID == "" || recorded.LacksAgent(n) {
			continue
		}
		last, votes := c.leaderSince, members[n.ServerID].Voter
		r, reported := c.reports[n.ServerID]
		if reported {
			last = r.at
		}
		// If the leader has lost records too, the node may lack only those.
		if !votes && (r.diverged || r.fails(CheckHistory) && len(c.Log.History().Lost()) == 0) {
			continue
		}
		patience := passedOverAfter
		if _, member := members[n.ServerID]; member {
			patience = c.Timers.goneAfter()
		}
		all = append(all, candidate{
			id: n.ServerID, zone: n.Zone, joined: n.Revision, votes: votes, heard: reported && time.Since(last) < passedOverAfter || n.ServerID == c.Self,
			leaves: drained(n), gone: drained(n) || n.ServerID != c.Self && time.Since(last) > patience,
		})
	}
	return all
}

// drained returns whether Kubernetes has marked a node as unschedulable, for example to drain it.
func drained(n *fsm.Node) bool {
	_, yes := n.OrchestratorLabels["node.kubernetes.io/unschedulable"]
	return yes
}

// AwaitSilence waits until a node has been silent for nameFreeAfter. It returns false as soon as the node reports. The
// error is ErrAskAgain after DefaultSilentAfter, or if this node is not the leader.
func (c *Coordinator) AwaitSilence(ctx context.Context, id string) (bool, error) {
	if id == c.Self {
		return false, nil
	}
	began := time.Now()
	ctx, cancel := context.WithTimeoutCause(ctx, DefaultSilentAfter, ErrAskAgain)
	defer cancel()
	t := time.NewTicker(c.Timers.reportEvery() / 10)
	defer t.Stop()
	for {
		r, reported := c.report(id)
		c.mu.Lock()
		since := c.leaderSince
		c.mu.Unlock()
		switch {
		case since.IsZero():
			return false, ErrAskAgain
		case reported && r.at.After(began):
			return false, nil
		case time.Since(since) > c.Timers.nameFreeAfter() && time.Since(r.at) > c.Timers.nameFreeAfter():
			return true, nil
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
}

func (c *Coordinator) report(id string) (receivedReport, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.reports[id]
	return r, ok
}

// Enforced returns the revision that a node has last reported as enforced, or 0.
func (c *Coordinator) Enforced(id string) log.Revision {
	r, _ := c.report(id)
	return r.Enforced
}

// State is what the leader knows about a node.
type State struct {
	*fsm.Node
	Report
	Role  string    // "leader", "voter", "learner" or "worker"
	Heard time.Time // zero: it has not reported to this leader

	awaited time.Time // since when this leader has been waiting for the next report
	timers  Timers
	cutOff  bool // it runs, but cannot connect to the leader
}

// Silent returns whether a node has not reported for silentAfter.
func (s *State) Silent() bool {
	return s.Role != RoleLeader && !s.cutOff && time.Since(s.Heard) > s.timers.silentAfter() && time.Since(s.awaited) > s.timers.silentAfter()
}

// Missing returns the sorted names of nodes that have not reported for standInAfter, if this node is the leader. Do not
// change the slice.
func (c *Coordinator) Missing() (names []string) {
	if _, leads := c.Leads(); !leads {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leaderSince.IsZero() {
		return nil
	}
	c.roll.follow(c.Log.View(), c.Self, time.Now())
	return c.roll.silentSince(time.Now().Add(-c.Timers.standInAfter()))
}

// Roles of State.
const (
	RoleLeader  = "leader"
	RoleVoter   = "voter"
	RoleLearner = "learner"
	RoleWorker  = "worker"
)

// States returns the states of all nodes, sorted by name. If another node is the leader, the error names it.
func (c *Coordinator) States(own Report) ([]State, error) {
	leader, leads := c.Leads()
	if !leads {
		return nil, NotLeader(leader, "")
	}
	members := c.members()
	var out []State
	for n := range recorded.Members(c.Log.View()) {
		if n.Left {
			continue
		}
		s := State{Node: n, Role: RoleWorker, awaited: c.awaitedSince(n.Name), timers: c.Timers}
		if m, ok := members[n.ServerID]; ok && m.Voter {
			s.Role = RoleVoter
		} else if ok {
			s.Role = RoleLearner
		}
		if r, ok := c.report(n.ServerID); ok {
			s.Report, s.Heard = r.Report, r.at
		}
		if n.ServerID == c.Self {
			s.Report, s.Heard, s.Role = own, time.Now(), RoleLeader
		}
		out = append(out, s)
	}
	c.blameConnections(out)
	return out, nil
}

// Names of the health checks that matter for a vote.
const (
	CheckAppends = "appends" // fails while a node cannot store new events
	CheckHistory = "history" // fails while a node lacks old records
)

// stores returns whether a voter can store new events, and so counts for the quorum.
func (s *State) stores() bool { return !s.Silent() && s.Report.stores() }

func (r *Report) stores() bool { return !r.fails(CheckAppends) }

func (r *Report) fails(check string) bool {
	_, fails := r.failure(check)
	return fails
}

// failure returns why a check fails. Only this function reads the form in which nodes of every release report a
// problem: the check's name, which is its code, then ": " and a text for people.
func (r *Report) failure(check string) (cause string, fails bool) {
	for _, p := range r.Problems {
		if name, text, ok := strings.Cut(p, ": "); ok && name == check {
			return strings.TrimPrefix(text, CannotStore), true
		}
	}
	return "", false
}

// awaitedSince returns since when this leader has been waiting for a node's next report.
func (c *Coordinator) awaitedSince(name string) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.roll.since(name, time.Now())
}

// MayFail returns the number of voters, and how many of them may still fail without stopping the cluster.
func MayFail(all []State) (voters, mayFail int) {
	store := 0
	for i := range all {
		if role := all[i].Role; role == RoleVoter || role == RoleLeader {
			voters++
			if all[i].stores() {
				store++
			}
		}
	}
	return voters, max(0, store-(voters/2+1))
}

// Problems describes what is wrong with a cluster.
func Problems(all []State) (out []string) {
	voters, mayFail := MayFail(all)
	switch {
	case voters == 2:
		out = append(out, "there are only two voters, so nothing can be appended when either fails; add a node that may vote")
	case voters > 1 && mayFail == 0:
		out = append(out, fmt.Sprintf("no other voter may fail: of %d voters, too few store new events; repair the others, or remove them with `varve node remove`", voters))
	}
	for i := range all {
		s := &all[i]
		if s.Silent() {
			out = append(out, fmt.Sprintf("node %s is silent", s.Name))
			continue
		}
		if len(s.Report.Problems) > 0 {
			out = append(out, fmt.Sprintf("node %s: %s", s.Name, strings.Join(s.Report.Problems, "; ")))
		}
	}
	slices.Sort(out)
	return out
}
