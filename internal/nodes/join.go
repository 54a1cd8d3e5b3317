//go:build linux

package nodes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/proxy"
)

// The code in join*.go gives a machine its place in a cluster: it joins one, begins one, continues one from its archive, or enters
// a new epoch of its own (ADR 71).

// JoinConfig says how a machine finds its cluster.
type JoinConfig struct {
	StateDir, DNSSocket string
	// DefaultStateDir says that no setting names StateDir.
	DefaultStateDir bool
	// Marks has the machine's mark; empty: this agent is not the machine's own one.
	Marks MarkFolder
	// SettingsChanged, if set, reports whether the configuration file differs from the one that was read.
	SettingsChanged func() bool
	// Speaker is the folder of the BGP speaker; empty: there is none.
	Speaker speakerlink.Folder
	// Kernel says where the machine's old endpoints are.
	Kernel dataplane.Config
	// Cluster may be empty. Unless a setting has Named it, Node is only the name for a new node.
	Cluster, Node string
	Named         bool
	// The next two lines are as in the agent's settings.
	Join, Token, ClusterAddress, Archive string
	Reset                                bool
	// NoPort says that the node has no port for others, and Worker that it never votes.
	NoPort, Worker bool
	// Orchestrated says that the machine has an orchestrator. That may give it a Registry or an Invitation.
	Orchestrated bool
	Registry     epoch.Registry
	Invitation   *Invitation
	// Removed says that the cluster has removed this node. Change is the epoch that it enters; nil: it stays in its own.
	Removed bool
	Change  *EndpointChange
	// NewRole says that the leader has just given the node another role, and NeedsSpace that a write has failed.
	NewRole, NeedsSpace bool
	// Thorough reads the whole log, also if the kernel has its tables.
	Thorough bool
	// Enforce puts stored policies into the kernel. After Release, it no longer holds the pins.
	Enforce func(context.Context, *Stored) error
	Release func() error
	// Request describes this machine for a cluster.
	Request func() member.JoinRequest
	// FindMissing compares the log of a stopped node with what the kernel and the witnesses remember.
	FindMissing func(context.Context, cluster.Identity, *past.Past, fsm.View) (backup.Missing, error)
	// AwaitOperator is as in [backup.Config].
	AwaitOperator func(context.Context, epoch.Prompt) (epoch.Confirmation, error)
	// OnWait gets what the machine waits for.
	OnWait func(string)
	// OnNetwork is called before the node needs other machines, so that the boot goes on.
	OnNetwork func()
	Logger    *slog.Logger
}

// Invitation is the agent's type of the same name.
type Invitation struct {
	Addresses []string
	Authority string
	Token     string
}

// rejoinTimeout limits how long flags that were left in a unit file can delay a start.
const rejoinTimeout = 20 * time.Second

// join makes this machine a new node. It gives up its identity only when the cluster has accepted it.
func (s *start) join(ctx context.Context) error {
	s.OnWait("the node is joining a cluster")
	if s.NoPort {
		return fmt.Errorf("%w: cluster-address: is off, but a node needs one to join a cluster", component.ErrConfig)
	}
	request, asking := s.Request(), ctx
	wasInCluster := s.Joined || s.Copy || len(s.others) > 0
	if s.Known && !s.Named && wasInCluster && !s.Reset {
		request.Node = s.ID.Node
	}
	if len(s.others) > 0 && !s.Removed && !s.Copy {
		var cancel context.CancelFunc
		asking, cancel = context.WithTimeout(ctx, rejoinTimeout)
		defer cancel()
	}
	var joined *member.Joined
	err := s.giveUp(ctx, s.ID, func() (err error) {
		if err = s.mayLeave(ctx); err == nil {
			joined, err = s.joinAny(asking, request)
		}
		return s.noteRefusal(err)
	})
	if err == nil {
		err = joined.Save(s.StateDir)
	}
	if err == nil {
		s.Logger.Info("joined the cluster", "cluster", joined.Cluster, "node", joined.Node)
	}
	return err
}

// noteRefusal makes evidence of an error.
func (s *start) noteRefusal(err error) error {
	if err == nil {
		return nil
	}
	if s.Known {
		s.Logger.Warn("the node cannot join with its token, and keeps its log", "error", err)
	}
	s.refused, s.refusedAt = err, time.Now()
	return errDecideAgain
}

// rejoin uses the machine's token. The node keeps its place in the cluster and its containers, unless it was told to reset.
func (s *start) rejoin(ctx context.Context) error {
	s.OnWait("the node asks its cluster for a new certificate")
	self, known := s.View.Node(s.ID.Node)
	isMember := known && !self.Left && self.ServerID != ""
	if s.Reset || !isMember {
		return s.join(ctx)
	}
	request := s.Request()
	request.Node = self.Name
	request.ServerID = self.ServerID
	request.Revision = s.View.Revision()
	request.Chain = s.View.Chain()
	joined, err := s.joinAny(ctx, request)
	switch {
	case err != nil:
		return s.noteRefusal(err)
	case !joined.Kept: // the leader has an older version, and has replaced the node
		err = s.giveUp(ctx, s.ID, func() error { return nil })
	case joined.Diverged:
		err = s.setDivergedLogAside(SaveEndpoints(s.View, self.Name))
	}
	if err == nil { // the copy's CA may be retired; a node that gets a vote also gets the current one
		err = os.RemoveAll(s.path(member.AuthorityFile))
	}
	if err == nil {
		err = joined.Save(s.StateDir)
	}
	if err != nil {
		return err
	}
	s.Logger.Warn("the cluster has accepted the token; the node catches up", "revision", s.Revision)
	return epoch.EndCopyAndFollow(s.StateDir)
}

// joinAny joins at the first address of --join, or of the invitation, that accepts the machine.
func (s *start) joinAny(ctx context.Context, a member.JoinRequest) (*member.Joined, error) {
	s.OnNetwork()
	slow := time.AfterFunc(joinTakes, func() {
		s.Logger.Info("no answer yet; if this machine lost its disk, "+
			"the cluster waits until the old one has been silent, by default for 30 seconds", "node", a.Node)
	})
	defer slow.Stop()
	if s.waitedFor != nil { // the socket is open
		defer s.AnswerWith(ctx, s.waitedFor, 1)()
	}
	addresses := Addresses(s.Join)
	if i := s.Invitation; i != nil {
		addresses, a.Token, a.NodeToken = i.Addresses, i.Authority, i.Token
	}
	var errs []error
	if len(addresses) != 1 {
		errs = append(errs, errors.New("no node of the cluster accepts this machine"))
	}
	for _, address := range addresses {
		joined, err := member.Join(ctx, address, a)
		if err == nil {
			return joined, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// giveUp calls first, and then gives up the machine's old identity and log, if it has any.
func (n JoinConfig) giveUp(ctx context.Context, own cluster.Identity, first func() error) (err error) {
	var left []dataplane.Leftover
	if own.Node != "" {
		// This fails if the machine's own agent still runs. So it comes before the cluster records a new node.
		if err := n.Release(); err != nil {
			return err
		}
		var release func() error
		left, release, err = dataplane.Leftovers(ctx, n.Kernel, datapath.HostPrefix)
		if err != nil {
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
func (n JoinConfig) leave(ctx context.Context, own cluster.Identity, left []dataplane.Leftover) (err error) {
	if n.Speaker != "" {
		err = bgp.DismissSpeaker(n.Speaker)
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
	if proxy, ok := proxy.FindProcess(ctx, n.DNSSocket); ok && proxy.Cluster == own.Cluster && proxy.Node == own.Node {
		defer func() {
			if err := proxy.Stop(); err != nil {
				n.Logger.Warn("the old DNS proxy could not be ended; it ends by itself when it notices the new folder", "error", err)
			}
		}()
	}
	aside, err := moveAside(n.StateDir)
	if err != nil {
		return err
	}
	n.Logger.Warn("the machine's old log was moved to another folder", "cluster", own.Cluster, "to", aside)
	return proxy.DismissProcess(filepath.Join(aside, proxy.StateDir))
}

// mayLeave returns an error if the old log has endpoints on this machine, because the new log would not have
// them.
func (s *start) mayLeave(ctx context.Context) error {
	if !s.Known || s.Reset {
		return nil
	}
	for e := range s.state(ctx).Endpoints() {
		if e.Node == s.ID.Node {
			return fmt.Errorf("%w: join: this machine has endpoints, such as %s, in its log of cluster %q; the new cluster would not know them; "+
				"delete them first, or start with --reset, which disconnects them and moves the old log to another folder",
				component.ErrConfig, e.Ref, s.ID.Cluster)
		}
	}
	return s.err
}
