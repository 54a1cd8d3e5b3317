package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/agent/internal/heal"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/epoch"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// registry returns what the orchestrator knows about machines, or nil if it cannot prove that one is gone.
func (n *node) registry() epoch.Registry {
	if o, ok := n.Orchestrator.(interface {
		Registry(node string) epoch.Registry
	}); ok {
		return o.Registry(n.Node)
	}
	return nil
}

// enterEpoch gives the node its place in an epoch, and returns its identity. own is zero if it has none. Without a
// change that the parts have ended with, it waits until the machine can join a cluster or begin one.
func (n *node) enterEpoch(ctx context.Context, own cluster.Identity) (cluster.Identity, error) {
	c := n.change
	if c == nil {
		h := &heal.Healer{
			Registry: n.registry(), Node: n.Node, Request: n.joinRequest, OnWait: n.met.NotReady, Logger: n.Logger,
			Self: func() (epoch.Self, int, bool) { return epoch.Self{MayVote: !n.Worker}, 0, true },
		}
		if c = h.Run(ctx); c == nil {
			return own, ctx.Err()
		}
	}
	switch {
	case c.Joined != nil && c.Joined.Kept:
		return own, n.keepPlace(c)
	case c.Joined == nil && n.change != nil:
		return own, epoch.File{Epoch: c.Epoch, Begin: c.Begin, Survives: true}.Save(n.StateDir)
	}
	if err := n.giveUp(ctx, own, func() error { return nil }); err != nil {
		return own, err
	}
	if c.Joined == nil {
		return n.found(ctx, c.Epoch)
	}
	n.Logger.Info("joined the cluster", "cluster", c.Joined.Cluster, "node", c.Joined.Node, "epoch", c.Epoch)
	if c.Epoch > 0 {
		if err := (epoch.File{Epoch: c.Epoch}).Save(n.StateDir); err != nil {
			return own, err
		}
	}
	return c.Joined.Identity, c.Joined.Save(n.StateDir)
}

// keepPlace moves the node into an epoch whose log knows it. Its containers stay connected.
func (n *node) keepPlace(c *heal.Change) error {
	f, err := epoch.Load(n.StateDir)
	if err != nil {
		return err
	}
	if c.Joined.Diverged {
		f.SetAside, f.Endpoints = true, c.Endpoints
		aside := asideFolder(n.StateDir)
		if err := errors.Join(f.Save(n.StateDir), os.MkdirAll(aside, 0o750)); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(n.StateDir, "log"), filepath.Join(aside, "log")); err != nil {
			return err
		}
		n.Logger.Warn("this node's log has events that the new epoch lacks, and was moved to another folder", "to", aside)
	}
	if err := c.Joined.Save(n.StateDir); err != nil {
		return err
	}
	n.Logger.Info("this node has entered a new epoch of its cluster", "epoch", c.Epoch)
	f.Epoch = c.Epoch
	return f.Save(n.StateDir)
}

// restoreEndpoints finishes what keepPlace has begun.
func (n *node) restoreEndpoints(ctx context.Context) error {
	if !n.epochFile.SetAside {
		return nil
	}
	if err := heal.RestoreEndpoints(ctx, n.facts, n.epochFile.Endpoints); errors.Is(err, cluster.ErrNoAnswer) {
		return err
	} else if err != nil {
		n.Logger.Error("some containers that only the lost events had created lose their network; restart them", "error", err)
	}
	return epoch.File{Epoch: n.epochFile.Epoch}.Save(n.StateDir)
}

// watchEpoch starts to watch for a lost quorum at once, because some later steps of the start wait for a leader.
func (n *node) watchEpoch(ctx context.Context) (err error) {
	if n.epochFile, err = epoch.Load(n.StateDir); err != nil || n.registry() == nil {
		return err
	}
	authority, err := trust.Pin(n.credentials.Authority())
	if err != nil {
		return err
	}
	n.outdated = make(chan struct{})
	request, known := n.joinRequest(), epoch.Self{ID: n.identity.ServerID, Authority: authority, Epoch: n.epochFile.Epoch, MayVote: !n.Worker, Votes: n.votes}
	n.healer = &heal.Healer{
		Registry: n.registry(), Node: n.Node, Retire: n.retire, OnOutdated: sync.OnceFunc(func() { close(n.outdated) }), OnWait: func(string) {}, Logger: n.Logger,
		Self: func() (epoch.Self, int, bool) { return n.describeForEpoch(known) },
		Request: func() member.JoinRequest {
			request.ServerID = known.ID
			if view, open := n.latest.View(); open {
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
		if view, open := n.latest.View(); open && c.Joined != nil && c.Joined.Diverged {
			c.Endpoints = heal.SaveEndpoints(view, n.Node)
		}
		n.restart(c)
	})
	n.onClose(func() error { stop(); watching.Wait(); return nil })
	return nil
}

// describeForEpoch completes what was known about the node at its start.
func (n *node) describeForEpoch(self epoch.Self) (_ epoch.Self, nodes int, ok bool) {
	view, open := n.latest.View()
	if !open && n.votes {
		return self, 0, false // Raft's log may have more
	}
	for _, v := range n.peers.Voters() {
		self.Voters = append(self.Voters, epoch.Voter{Name: v.Name, ID: v.ID, Address: v.Address})
	}
	if !open {
		return self, 0, true
	}
	self.Epoch, self.Revision = max(self.Epoch, view.Recovery().Epoch), view.Revision()
	if self.HasLeader = n.isMember.Load() && n.reporter.Err() == nil; !self.HasLeader {
		for range view.Nodes() {
			nodes++
		}
	} else if n.votes {
		if _, leads := n.members.Coordinator.Leads(); leads {
			self.Token = n.members.Admitter.Authority.NewToken().Line()
		}
	}
	return self, nodes, true
}

// retire marks this voter as drained. The node that follows Kubernetes does that for others, but this one may be that node.
func (n *node) retire(ctx context.Context) error {
	const drained = "node.kubernetes.io/unschedulable"
	if !n.isMember.Load() {
		return nil
	}
	self, ok := n.self(n.log.View())
	if !ok {
		return nil
	}
	if _, done := self.OrchestratorLabels[drained]; done {
		return nil
	}
	labels := map[string]string{drained: ""}
	maps.Copy(labels, self.OrchestratorLabels)
	ctx, cancel := context.WithTimeout(ctx, appendTimeout)
	defer cancel()
	_, err := log.AppendOne(ctx, n.log, &eventpb.Event{
		Actor:   &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "agent:" + n.Node},
		Origin:  &eventpb.Origin{Cluster: n.Cluster, Node: n.Node},
		Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: n.Node, Labels: labels}},
	})
	return err
}

// checkEpoch names the cluster's epoch, and the old logs that this node has put away.
func (n *node) checkEpoch(context.Context) (string, error) {
	if err := n.healer.Outdated(); err != nil {
		return "", err
	}
	text := "the cluster has never lost its voters"
	if r := n.log.View().Recovery(); r.Epoch > 0 {
		text = fmt.Sprintf("epoch %d since revision %d, whose event says why and what may be lost", r.Epoch, r.Revision)
	}
	if aside, _ := filepath.Glob(filepath.Join(n.StateDir, asidePrefix+"*")); len(aside) > 0 {
		text += "; older logs of this node were set aside in " + strings.Join(aside, ", ")
	}
	return text, nil
}

// asideFolder returns the name of a new folder for an old log.
func asideFolder(stateDir string) string {
	return filepath.Join(stateDir, asidePrefix+time.Now().UTC().Format("20060102T150405"))
}
