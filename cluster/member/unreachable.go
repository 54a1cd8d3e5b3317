package member

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// askedAtOnce is how many nodes the leader asks why they do not report.
	askedAtOnce = 16
	// askTimeout is how long such a node may take. It tries the leader first.
	askTimeout = 5 * time.Second
	// stepDownPause is the time between two attempts to step down, each of which interrupts appends.
	stepDownPause = 30 * time.Second
)

// StepDownIfUnreachable hands over the leadership if the other voters cannot connect to this node, until ctx ends.
// Raft does not notice that, because the leader opens its connections. But no other node can append.
//
// The leader steps down only if these voters are a quorum by themselves. With fewer, they could elect nobody. It does
// not become the leader again while they have one, since they refuse its pre-vote.
func (c *Coordinator) StepDownIfUnreachable(ctx context.Context, peers *Peers) {
	var tried time.Time
	for before := false; timing.Sleep(ctx, c.Timers.reconcileEvery()); {
		c.askMissing(ctx, peers)
		voters, cutOff := 0, 0
		for _, m := range c.Log.Members() {
			if m.Voter {
				voters++
			}
			if m.Voter && c.isCutOff(m.ID) {
				cutOff++
			}
		}
		now := cutOff > voters/2
		if now && before && time.Since(tried) > stepDownPause { // voters that have just started report within one round
			tried = time.Now()
			err := c.Log.TransferLeadership(ctx)
			c.Logger.Warn("the other voters cannot connect to this node, so it gives up the leadership; open its port in every firewall",
				"error", err)
		}
		before = now
	}
}

// askMissing asks nodes that do not report for the cluster's status, the voters first. A node that answers without
// the leader's part runs, but cannot connect to the leader.
func (c *Coordinator) askMissing(ctx context.Context, peers *Peers) {
	view, members, names := c.Log.View(), c.members(), c.Missing()
	var missing []*fsm.Node
	for id, m := range members {
		if n, ok := view.NodeByServer(id); ok && m.Voter {
			if _, is := slices.BinarySearch(names, n.Name); is {
				missing = append(missing, n)
			}
		}
	}
	for i := 0; i < len(names) && len(missing) < askedAtOnce; i++ {
		if n, ok := view.Node(names[i]); ok && !members[n.ServerID].Voter {
			missing = append(missing, n)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	asked, partial := time.Now(), make([]bool, len(missing))
	var calls sync.WaitGroup
	for i, n := range missing {
		calls.Go(func() {
			r, err := peers.Cluster(n.ServerID).Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
			partial[i] = err == nil && r.Msg.GetPartial()
		})
	}
	calls.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cutOff = map[string]time.Time{}
	for i, n := range missing {
		if partial[i] {
			c.cutOff[n.ServerID] = asked
		}
	}
}

// isCutOff reports whether a node runs, but cannot connect to this leader.
func (c *Coordinator) isCutOff(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cutOff[id].After(c.reports[id].at)
}

// blameConnections adds the problems of connections that work in only one direction to the states.
func (c *Coordinator) blameConnections(all []State) {
	i := slices.IndexFunc(all, func(s State) bool { return s.Role == RoleLeader })
	if i < 0 {
		return
	}
	leader, reached := &all[i], false
	var cutOff []*State
	var names []string
	for i := range all {
		switch s := &all[i]; {
		case s == leader:
		case c.isCutOff(s.ServerID):
			s.cutOff = true
			cutOff, names = append(cutOff, s), append(names, s.Name)
		default:
			if s.Role == RoleVoter && s.stores() && c.outOfContact(s.ServerID, s.Heard) {
				s.addProblem("%s: it runs, but the leader cannot connect to it at %s; open that port in every firewall", CheckAppends, s.PeerAddress)
			}
			reached = reached || time.Since(s.Heard) < c.Timers.standInAfter()
		}
	}
	if len(cutOff) > 0 && !reached {
		leader.addProblem("it leads, but %s cannot connect to it at %s; open that port in every firewall",
			strings.Join(names, ", "), leader.PeerAddress)
		return
	}
	for _, s := range cutOff {
		s.addProblem("it runs, but cannot connect to the leader, node %s at %s; open that port in every firewall between them",
			leader.Name, leader.PeerAddress)
	}
}

func (s *State) addProblem(format string, args ...any) {
	s.Problems = append(slices.Clip(s.Problems), fmt.Sprintf(format, args...)) // the report shares the slice
}

// WantsNewConnection reports whether a voter that has just reported should connect again. That is so now and then
// while another node is cut off: a firewall may refuse new connections, and let old ones go on. The leader does not
// risk a connection unless the other voters could go on without it.
func (c *Coordinator) WantsNewConnection(id string) bool {
	c.mu.Lock()
	due := len(c.cutOff) > 0 && time.Since(c.reconnected[id]) > stepDownPause
	c.mu.Unlock()
	if !due {
		return false
	}
	members, voters, others := c.members(), 0, 0
	for _, m := range members {
		if m.Voter {
			voters++
		}
		if m.Voter && m.ID != c.Self && c.storeFault(m.ID) == "" {
			others++
		}
	}
	if !members[id].Voter || others <= voters/2 {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reconnected == nil {
		c.reconnected = map[string]time.Time{}
	}
	c.reconnected[id] = time.Now()
	return true
}
