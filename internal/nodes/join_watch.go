//go:build linux

package nodes

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// WatchConfig describes a node at its start.
type WatchConfig struct {
	cluster.Identity
	StateDir string
	Registry epoch.Registry
	// Authority returns the certificates of the cluster's CAs.
	Authority      func() []byte
	Epoch          uint64
	MayVote, Votes bool
	// Request describes this machine for the leader of another epoch.
	Request member.JoinRequest
	Latest  *raftlog.Latest
	Voters  func() []member.Peer
	// Restart ends the agent's parts, with a [*EndpointChange].
	Restart func(error)
	Logger  *slog.Logger
}

// Member has what a [JoinWatcher] can use once the node's start is complete.
type Member struct {
	Author self.Author
	// LeaderErr returns why the node does not reach a leader, or nil.
	LeaderErr func() error
	// Token returns a token that names the cluster's authority if this node leads, and else "".
	Token func() string
}

// JoinWatcher is the part that watches for a lost quorum.
type JoinWatcher struct {
	WatchConfig
	healer *Healer
	owner  epoch.Owner // only the healer uses it
	member atomic.Pointer[Member]
	stop   func()
}

var _ component.Checker = (*JoinWatcher)(nil)

// Watch starts to watch at once, because some later steps of the start wait for a leader. Close ends it.
func Watch(ctx context.Context, cfg WatchConfig) (*JoinWatcher, error) {
	authority, err := trust.Pin(cfg.Authority())
	if err != nil {
		return nil, err
	}
	n := &JoinWatcher{WatchConfig: cfg}
	n.owner, _, err = epoch.LoadOwner(cfg.StateDir)
	if err != nil {
		return nil, err
	}
	known := epoch.Self{ID: n.ServerID, Authority: authority, Epoch: n.Epoch, MayVote: n.MayVote, Votes: n.Votes}
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	n.healer = &Healer{
		StateDir: n.StateDir, Key: key,
		Registry: n.Registry, Node: n.Node, Retire: n.retire, Belongs: n.belongs, OnWait: func(string) {}, Logger: n.Logger,
		Self: func() (epoch.Self, int, bool) { return n.describeForEpoch(known) },
		Request: func() member.JoinRequest {
			request := n.Request
			request.ServerID = known.ID
			if view, open := n.Latest.View(); open {
				request.Revision, request.Chain = view.Revision(), view.Chain()
			}
			return request
		},
	}
	ctx, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		c := n.healer.Run(ctx)
		if c == nil {
			return
		}
		if view, open := n.Latest.View(); open && c.Joined != nil && c.Joined.Diverged {
			c.Endpoints = SaveEndpoints(view, n.Node)
		}
		n.Restart(c)
	})
	n.stop = func() { stop(); watching.Wait() }
	return n, nil
}

// Run has nothing to do.
func (*JoinWatcher) Run(context.Context) error { return nil }

// Close ends the watch.
func (n *JoinWatcher) Close() error { n.stop(); return nil }

// Started says that the node's start is complete.
func (n *JoinWatcher) Started(m Member) { n.member.Store(&m) }

// Foreign is [Healer.Foreign].
func (n *JoinWatcher) Foreign() error { return n.healer.Foreign() }

// Unconfirmed is [Healer.Unconfirmed].
func (n *JoinWatcher) Unconfirmed() error { return n.healer.Unconfirmed() }

// WhileCurrent calls run whenever this node's log is that of the orchestrator's cluster and of its newest epoch, until ctx
// ends or run returns by itself. Without a Watcher that is always so.
func (n *JoinWatcher) WhileCurrent(ctx context.Context, run func(context.Context)) {
	if n == nil {
		run(ctx)
		return
	}
	const look = 200 * time.Millisecond
	current := func() bool { return cmp.Or(n.Unconfirmed(), n.healer.Outdated()) == nil }
	for range timing.Every(ctx, look) {
		if !current() {
			continue
		}
		while, stop := context.WithCancel(ctx)
		go func() {
			defer stop()
			for timing.Sleep(while, look) && current() {
			}
		}()
		run(while)
		done := while.Err() == nil
		if stop(); done {
			return
		}
	}
}

// CheckOwner is the name of the check that fails while the orchestrator's cluster works with another log.
const CheckOwner = "foreign-log"

// Checks implements [component.Checker].
func (n *JoinWatcher) Checks() []component.Check {
	return []component.Check{
		{Name: "epoch", Run: n.checkEpoch}, {Name: CheckOwner, Run: func(context.Context) (string, error) { return "", n.Foreign() }},
	}
}

// describeForEpoch completes what was known about the node at its start.
func (n *JoinWatcher) describeForEpoch(self epoch.Self) (_ epoch.Self, nodes int, ok bool) {
	if pin, err := trust.Pin(n.Authority()); err == nil { // a rotation changes it
		self.Authority = pin
	}
	view, open := n.Latest.View()
	if !open && n.Votes {
		return self, 0, false // Raft's log may have more
	}
	for _, v := range n.Voters() {
		self.Voters = append(self.Voters, epoch.Voter{Name: v.Name, ID: v.ID, Address: v.Address})
	}
	if !open {
		return self, 0, true
	}
	self.Epoch, self.Revision = max(self.Epoch, view.Recovery().Epoch), view.Revision()
	m := n.member.Load()
	self.HasLeader = m != nil && m.LeaderErr() == nil
	if self.HasLeader {
		self.Token = m.Token()
		return self, 0, true
	}
	for range view.Nodes() {
		nodes++
	}
	return self, nodes, true
}

// retire marks this voter as drained. The node that follows Kubernetes does that for others, but this one may be that node.
func (n *JoinWatcher) retire(ctx context.Context) error {
	const drained = "node.kubernetes.io/unschedulable"
	m := n.member.Load()
	if m == nil {
		return nil
	}
	me, ok := self.In(m.Author.Log.View(), n.Identity)
	if !ok {
		return nil
	}
	if _, done := me.OrchestratorLabels[drained]; done {
		return nil
	}
	labels := map[string]string{drained: ""}
	maps.Copy(labels, me.OrchestratorLabels)
	_, err := m.Author.AsAdmin(ctx, &eventpb.Event{
		Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: n.Node, Labels: labels}},
	})
	return err
}

// checkEpoch names the cluster's epoch, and the old logs that this node has put away.
func (n *JoinWatcher) checkEpoch(context.Context) (string, error) {
	if err := n.healer.Outdated(); err != nil {
		return "", err
	}
	text := "the cluster has never lost its voters"
	view, _ := n.Latest.View() // checks run only when the log is open
	if r := view.Recovery(); r.Epoch > 0 {
		text = fmt.Sprintf("epoch %d since revision %d, whose event says why and what may be lost", r.Epoch, r.Revision)
	}
	if aside, _ := filepath.Glob(filepath.Join(n.StateDir, asidePrefix+"*")); len(aside) > 0 { // only for the text
		text += "; older logs of this node were set aside in " + strings.Join(aside, ", ")
	}
	return text, nil
}
