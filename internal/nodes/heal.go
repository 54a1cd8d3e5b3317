package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/timing"
)

// The code in heal*.go keeps a node in the current epoch of its cluster, with an orchestrator that knows which machines exist.
// Package epoch decides; this one asks at the right pace, and acts.

const (
	// soon is the pause between two steps without a leader, and calm that with one.
	soon, calm = time.Second, 3 * time.Second
	// perNode is added for each node of the cluster, unless this one votes. So the orchestrator gets some 200 requests a
	// second at most.
	perNode = 25 * time.Millisecond
	// stepTimeout covers a list of all machines.
	stepTimeout = time.Minute
	// retireAfter is how long the orchestrator must refuse a voter before that gives its vote away.
	retireAfter = 5 * time.Second
)

// EndpointChange is the error with which the parts of an agent end, so that they start again in another epoch.
type EndpointChange struct {
	Epoch uint64
	// Joined is the answer of the epoch's leader. If it is nil, this node begins the epoch, for the reason in Begin.
	Joined *member.Joined
	Begin  *epoch.Recovery
	// Inherited is the log with which a machine that has none begins the epoch, or nil. The caller must close it.
	Inherited *HandoverLog
	// Endpoints is for [epoch.File.Endpoints], if the node's log has events that the epoch lacks.
	Endpoints [][]byte
	// Former says that the log belongs to another cluster of the orchestrator. The other fields are not set then.
	Former bool
}

func (c *EndpointChange) Error() string {
	if c.Former {
		return "this node's log belongs to a former cluster"
	}
	return fmt.Sprintf("this node enters epoch %d of its cluster", c.Epoch)
}

// Healer watches over one node.
type Healer struct {
	Registry epoch.Registry
	Node     string
	StateDir string
	// Key is for a handover. A machine without a log receives one at Listen, which others reach at Address.
	Key             HandoverKey
	Listen, Address string
	// Self describes the node, and counts the nodes of its cluster. ok is false while it does not know enough.
	Self func() (self epoch.Self, nodes int, ok bool)
	// Request returns the node's request to join, without the tokens.
	Request func() member.JoinRequest
	// Retire asks the cluster to move this node's vote.
	Retire func(context.Context) error
	// Belongs reports whether the node's log belongs to the registry's cluster; nil: the node has no log.
	Belongs func(context.Context) (bool, error)
	// OnWait gets what the node waits for, when that changes.
	OnWait func(string)
	Logger *slog.Logger

	mu       sync.Mutex
	outdated error
	foreign  error
	belongs  bool // Belongs has said yes
}

// Foreign returns an error while the orchestrator's cluster is known to work with another log.
func (h *Healer) Foreign() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.foreign
}

// Unconfirmed is like Foreign, but also returns an error until the orchestrator has said which cluster it is.
func (h *Healer) Unconfirmed() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.belongs {
		return errors.New("the orchestrator has not confirmed yet that this node's log belongs to its cluster")
	}
	return h.foreign
}

// step is [epoch.Watcher.Step], if the log belongs to the registry's cluster. A node must not write to the registry
// before that is known. former is true if it does not belong there.
func (h *Healer) step(ctx context.Context, w *epoch.Watcher, self epoch.Self, known bool) (d epoch.Decision, former bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	belongs := h.belongs || h.Belongs == nil
	asksAgain := known && (self.Votes || !self.HasLeader)
	if h.Belongs != nil && (!belongs || asksAgain) {
		belongs, err = h.Belongs(ctx)
		if err == nil && !belongs {
			return d, true, nil
		}
	}
	h.mu.Lock()
	h.belongs = h.belongs || belongs
	h.mu.Unlock()
	if !known || (err != nil && !errors.Is(err, epoch.ErrUnknown)) {
		return d, false, err
	}
	d, err = w.Step(ctx, self, time.Now())
	h.mu.Lock()
	defer h.mu.Unlock()
	h.foreign = nil
	if errors.Is(err, epoch.ErrForeign) {
		h.foreign = err
	}
	return d, false, err
}

// Outdated returns an error if a newer epoch has begun, and this node is not in it yet.
func (h *Healer) Outdated() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.outdated
}

// Run returns when the node has to enter an epoch, or with nil when ctx ends.
func (h *Healer) Run(ctx context.Context) *EndpointChange {
	w := &epoch.Watcher{Registry: h.Registry, Node: h.Node, Pin: pin, Key: h.Key.Pin(), Address: h.Address}
	var received *HandoverLog
	defer func() { received.Close() }()
	said, accepted := "", time.Now()
	for pause := time.Duration(0); timing.Sleep(ctx, pause); {
		self, nodes, ok := h.Self()
		pause = soon
		if self.HasLeader {
			pause = calm
		}
		if !self.Votes && !self.HasLeader {
			pause += time.Duration(nodes) * perNode
		}
		d, former, err := h.step(ctx, w, self, ok)
		if former {
			return &EndpointChange{Former: true}
		}
		switch d.Action {
		case epoch.Begin:
			c := &EndpointChange{Epoch: d.Record.Epoch, Begin: d.Recovery()}
			if d.Inherits {
				c.Inherited = received
				received = nil
			}
			return c
		case epoch.Send:
			err = h.send(ctx, d.Receivers)
		case epoch.Receive:
			received.Close()
			received, err = h.receive(ctx, d)
			w.Received(d, err == nil)
		case epoch.Join:
			h.noteOutdated(d, nil)
			var joined *member.Joined
			joined, err = h.join(ctx, d.Record, d.Servers)
			if err == nil {
				return &EndpointChange{Epoch: d.Record.Epoch, Joined: joined}
			}
		case epoch.Retire:
			if time.Since(accepted) > retireAfter {
				err = errors.Join(err, h.Retire(ctx))
			}
		default:
		}
		if d.Action != epoch.Retire {
			accepted = time.Now()
		}
		h.noteOutdated(d, err)
		if now := describe(d.Waits, err); now != said && ctx.Err() == nil {
			said = now
			if now != "" {
				h.Logger.Warn("this node is not sure of its cluster's epoch, and goes on asking", "reason", now)
				h.OnWait(now)
			}
		}
	}
	return nil
}

func describe(waits string, err error) string {
	switch {
	case err == nil:
		return waits
	case waits == "":
		return err.Error()
	}
	return waits + ": " + err.Error()
}

func (h *Healer) noteOutdated(d epoch.Decision, err error) {
	if !d.Outdated {
		return
	}
	h.mu.Lock()
	h.outdated = errors.New("a newer epoch of the cluster has begun, and this node is not in it yet; " + describe(d.Waits, err))
	h.mu.Unlock()
}

// join asks the voters of a record in turn.
func (h *Healer) join(ctx context.Context, r epoch.Record, servers []string) (_ *member.Joined, err error) {
	request := h.Request()
	request.NodeToken, err = h.Registry.Proof()
	if err != nil {
		return nil, err
	}
	request.Token, request.Servers = r.Token, servers
	errs := []error{errors.New("no node of the cluster accepts this machine")}
	for _, v := range r.Voters {
		joined, err := h.joinAt(ctx, v, request)
		if err == nil {
			return joined, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// joinAt asks one voter. That can take a minute, so it gives up as soon as the voter or its epoch is gone.
func (h *Healer) joinAt(ctx context.Context, v epoch.Voter, request member.JoinRequest) (*member.Joined, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for timing.Sleep(ctx, calm) {
			if now, err := h.Registry.Read(ctx); err == nil && pin(now.Token) != pin(request.Token) { // in doubt, go on
				cancel()
			}
			if m, err := h.Registry.Machine(ctx, cmp.Or(v.Name, h.Node)); err == nil && m == nil { // in doubt, go on
				cancel()
			}
		}
	}()
	return member.Join(ctx, v.Address, request)
}

func pin(line string) string {
	token, err := trust.ParseToken(line)
	if err != nil {
		return ""
	}
	return token.Pin()
}
