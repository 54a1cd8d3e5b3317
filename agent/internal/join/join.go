// Package join gives a machine its place in a cluster: it joins one, begins one, continues one from its archive, or enters
// a new epoch of its own (ADR 71).
package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/agent/internal/backup"
	"github.com/varve-net/varve/agent/internal/heal"
	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dns/process"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/bgp/dismiss"
	"github.com/varve-net/varve/internal/feature/bgp/link"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/past"
)

// DefaultCluster is the name of a new cluster that was given none.
const DefaultCluster = "default"

// Config says how a machine finds its cluster.
type Config struct {
	StateDir, DNSSocket string
	// Speaker is the folder of the BGP speaker; empty: there is none.
	Speaker link.Folder
	// Kernel says where the machine's old endpoints are.
	Kernel dataplane.Config
	// Cluster may be empty.
	Cluster, Node string
	// Join, Token, Reset and Archive are as in the agent's settings.
	Join, Token string
	Reset       bool
	Archive     string
	// NoPort says that the node has no port for others, and Worker that it never votes.
	NoPort, Worker bool
	// Orchestrated says that the machine has an orchestrator. That may give it a Registry or an Invitation.
	Orchestrated bool
	Registry     epoch.Registry
	Invitation   *Invitation
	// Removed says that the cluster has removed this node. Change is the epoch that it enters; nil: it stays in its own.
	Removed bool
	Change  *heal.Change
	// Request describes this machine for a cluster.
	Request func() member.JoinRequest
	// FindMissing compares the log of a stopped node with what the kernel and the witnesses remember.
	FindMissing func(context.Context, cluster.Identity, *past.Past, fsm.View) (backup.Missing, error)
	// AwaitOperator is as in [backup.Config].
	AwaitOperator func(ctx context.Context, why error, head, newest log.Revision) (by string, err error)
	// OnWait gets what the machine waits for.
	OnWait func(string)
	Logger *slog.Logger

	// quiet is shared by the steps of one attempt of [Identity].
	quiet *quiet
}

// Invitation is the agent's type of the same name.
type Invitation struct {
	Addresses []string
	Authority string
	Token     string
}

// Identity returns the node's identity: own, which is the one in the state directory, or else a new one, by joining a
// cluster or starting one. own is zero if the machine has none.
func Identity(ctx context.Context, n Config, own cluster.Identity) (cluster.Identity, error) {
	for {
		n.quiet = new(quiet)
		id, err := n.identity(ctx, own)
		if !errors.Is(err, errReadAgain) {
			return id, err
		}
		aside, err := newAsideFolder(n.StateDir)
		if err == nil {
			err = moveAside(n.StateDir, aside)
		}
		if err != nil {
			return id, err
		}
		n.Logger.Warn("another node may have continued the archive, so this one reads it again; its copy was moved to another folder", "to", aside)
		own = cluster.Identity{}
	}
}

func (n Config) identity(ctx context.Context, own cluster.Identity) (id cluster.Identity, err error) {
	isNew := own == cluster.Identity{}
	id, isCopy := own, false
	if !isNew && n.Change == nil && !n.Removed && n.Invitation == nil {
		if id, isCopy, err = n.resume(ctx, own); err == nil && !isCopy {
			err = n.resumeDirectory(ctx)
		}
		if err != nil {
			return id, err
		}
	}
	switch {
	case isCopy:
	case n.Change != nil, n.Registry != nil && (isNew || n.Removed):
		id, err = n.enterEpoch(ctx, own)
	case n.Invitation != nil, n.Token != "" && (isNew || n.Removed || member.MayJoin(n.StateDir, own.ServerID)):
		n.OnWait("the node is joining a cluster")
		id, err = n.join(ctx, own)
	case !isNew && n.lockedOut(own):
		id, err = n.joinNewCA(ctx, own)
	case isNew:
		id, err = n.found(ctx, 0)
	}
	if err == nil && !isCopy { // the node may have taken a copy from the archive
		id, _, err = n.resume(ctx, id)
	}
	if err == nil {
		err = member.BeginEpoch(ctx, n.StateDir, n.Logger)
	}
	if err == nil && n.Registry != nil {
		err = n.noteOwner(ctx, isCopy || id != own)
	}
	if err == nil && (n.Cluster != "" && n.Cluster != id.Cluster || n.Node != id.Node) {
		_, err = cluster.LoadOrCreateIdentity(n.StateDir, cmp.Or(n.Cluster, id.Cluster), n.Node) // it explains the difference
	}
	return id, err
}

// join makes this machine a node of another cluster. own is its identity until now, if it has one. The
// machine gives it up only when the new cluster has accepted it.
func (n Config) join(ctx context.Context, own cluster.Identity) (none cluster.Identity, err error) {
	if n.NoPort {
		return none, fmt.Errorf("%w: cluster-address: is off, but a node needs one to join a cluster", part.ErrConfig)
	}
	var joined *member.Joined
	if err := n.giveUp(ctx, own, func() (err error) {
		if own.Node != "" && !n.Reset {
			if err := n.mayLeave(ctx, own); err != nil {
				return err
			}
		}
		slow := time.AfterFunc(joinTakes, func() {
			n.Logger.Info("no answer yet; if this machine lost its disk, the cluster waits until the old one has been silent, by default for 30 seconds", "node", n.Node)
		})
		defer slow.Stop()
		joined, err = n.joinAny(ctx, n.Request())
		return err
	}); err != nil {
		return none, err
	}
	if err := joined.Save(n.StateDir); err != nil {
		return none, err
	}
	n.Logger.Info("joined the cluster", "cluster", joined.Cluster, "node", joined.Node)
	return joined.Identity, nil
}

// joinAny joins the cluster at the address of --join, or at the first address of the invitation that accepts
// the machine.
func (n Config) joinAny(ctx context.Context, a member.JoinRequest) (*member.Joined, error) {
	if n.Invitation == nil {
		return member.Join(ctx, n.Join, a)
	}
	a.Token, a.NodeToken = n.Invitation.Authority, n.Invitation.Token
	errs := []error{errors.New("no node of the cluster accepts this machine")}
	for _, address := range n.Invitation.Addresses {
		joined, err := member.Join(ctx, address, a)
		if err == nil {
			return joined, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// giveUp calls first, and then gives up the machine's old identity and log, if it has any.
func (n Config) giveUp(ctx context.Context, own cluster.Identity, first func() error) (err error) {
	var left []dataplane.Leftover
	if own.Node != "" {
		// This fails if the machine's own agent still runs. So it comes before the cluster records a new node.
		var release func() error
		if left, release, err = dataplane.Leftovers(ctx, n.Kernel, endpoint.HostPrefix); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, release()) }()
	}
	if err := first(); err != nil {
		return err
	}
	// There is a log without an identity if a crash has interrupted leave.
	if _, err := os.Stat(filepath.Join(n.StateDir, "log")); own.Node != "" || err == nil {
		return n.leave(ctx, own, left)
	}
	return nil
}

// joinTakes is how long joining normally takes at most.
const joinTakes = 5 * time.Second

// leave gives up the machine's old identity. It moves the old log to another folder, and removes its
// endpoints from the kernel. Otherwise the machine would keep addresses that the cluster gives to others.
func (n Config) leave(ctx context.Context, own cluster.Identity, left []dataplane.Leftover) (err error) {
	if n.Speaker != "" {
		err = dismiss.Speaker(n.Speaker)
	}
	for _, l := range left {
		if l.Remove != nil {
			err = errors.Join(err, l.Remove())
		}
	}
	if err != nil {
		return err
	}
	// The proxy would keep the old maps and files. It ends last, because a supervisor may start it again at once.
	if proxy, ok := process.Find(ctx, n.DNSSocket); ok && proxy.Cluster == own.Cluster && proxy.Node == own.Node {
		defer func() {
			if err := proxy.Stop(); err != nil {
				n.Logger.Warn("the old DNS proxy could not be ended; it ends by itself when it notices the new folder", "error", err)
			}
		}()
	}
	aside, err := newAsideFolder(n.StateDir)
	if err != nil {
		return err
	}
	n.Logger.Warn("the machine's old log was moved to another folder", "cluster", own.Cluster, "to", aside)
	return errors.Join(moveAside(n.StateDir, aside), process.Dismiss(filepath.Join(aside, process.StateDir)))
}

// mayLeave returns an error if the old log has endpoints on this machine, because the new log would not have
// them.
func (n Config) mayLeave(ctx context.Context, own cluster.Identity) error {
	return n.readLog(ctx, func(_ *past.Past, view fsm.View) error {
		for e := range view.Endpoints() {
			if e.Node == own.Node {
				return fmt.Errorf("%w: join: this machine has endpoints, such as %s, in its log of cluster %q; the new cluster would not know them; "+
					"delete them first, or start with --reset, which disconnects them and moves the old log to another folder", part.ErrConfig, e.Ref, own.Cluster)
			}
		}
		return nil
	})
}
