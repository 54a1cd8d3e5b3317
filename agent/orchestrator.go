package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/epoch"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Orchestrator is the system that starts the containers of a cluster, such as Kubernetes. It knows the
// machines and their workloads.
type Orchestrator interface {
	// Machine describes a machine. With ranged, it waits until the machine has address ranges for its
	// endpoints.
	Machine(ctx context.Context, node string, ranged bool) (Machine, error)
	// Invitation returns how this machine joins the cluster, or nil if it should start the cluster itself. While
	// another machine starts the cluster, Invitation waits.
	Invitation(ctx context.Context, node string, votes bool) (*Invitation, error)
	// Review returns the machine to which the token of an Invitation belongs.
	Review(ctx context.Context, token string) (node string, err error)
	// Workload asks for one workload of this machine. It returns nil if there is none with this uid.
	Workload(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error)
	// Running returns the workloads of this machine that have their own network, by their addresses.
	Running(ctx context.Context, node string) (map[netip.Addr]*eventpb.WorkloadSet, error)
	// Ready reports to the orchestrator that this machine can run workloads.
	Ready(ctx context.Context, node string) error
	// Follow appends the orchestrator's changes to the log, and publishes how others can join, until ctx
	// ends. All voters call it, but only one of them does the work at a time.
	Follow(ctx context.Context, f FollowConfig)
}

// Machine is an orchestrator's description of a machine.
type Machine struct {
	Ranges    []netip.Prefix // for its endpoints
	Zone      string
	Votes     bool // it may vote
	APIServer bool // the API server of Kubernetes runs on it
	// Addresses are those at which other machines of the cluster reach it, the preferred one first.
	Addresses []netip.Addr
}

// Invitation says how a machine joins the cluster of its orchestrator.
type Invitation struct {
	Addresses []string // of nodes that accept new machines
	Authority string   // a token that identifies the cluster's authority, but gives no rights
	Token     string   // proves to the orchestrator which machine this is
}

// FollowConfig is what Orchestrator.Follow needs.
type FollowConfig struct {
	Log interface {
		log.Appender
		View() fsm.View
	}
	Cluster, Node string
	Authority     string          // as in Invitation; empty: the agent publishes it by itself
	Addresses     func() []string // as in Invitation
	// Silent returns the nodes from which the leader has not heard for a long time. Without a leader it
	// returns none.
	Silent func(context.Context) []string
}

// askOrchestrator adds the orchestrator's answers to the configuration. A new machine also asks how to join
// the cluster.
func (n *node) askOrchestrator(ctx context.Context, isNew bool) error {
	n.met.NotReady("waiting for the orchestrator's description of this machine")
	asking, cancel := ctx, context.CancelFunc(func() {})
	if !isNew { // the log still has the earlier answer
		asking, cancel = context.WithTimeout(ctx, orchestratorTimeout)
	}
	defer cancel()
	m, err := n.Orchestrator.Machine(asking, n.Node, n.PodRanges)
	if err != nil {
		if !isNew {
			n.Logger.Warn("the orchestrator does not answer; the node uses its earlier answer", "error", err)
			n.undescribed = true
			return nil
		}
		return err
	}
	n.KubeAPIServer = n.KubeAPIServer || m.APIServer
	// A voter keeps its vote: it may be the only one, after the control plane was lost.
	n.Worker = n.Worker || !m.Votes && (isNew || n.change != nil && n.change.Joined != nil || n.change == nil && !member.Votes(n.StateDir))
	n.machineAddresses = m.Addresses
	if n.Zone == "" {
		n.Zone = m.Zone
	}
	for _, r := range m.Ranges {
		of, enabled := &n.IPv6Range, n.EnableIPv6
		if r.Addr().Is4() {
			of, enabled = &n.IPv4Range, n.EnableIPv4
		}
		if n.PodRanges && enabled && !of.IsValid() {
			*of = r.Masked()
		}
	}
	if !isNew || n.registry() != nil {
		return nil
	}
	n.invitation, err = n.Orchestrator.Invitation(ctx, n.Node, !n.Worker)
	return err
}

// review returns the machine to which the token of an Invitation belongs, and whether it may vote. The machine must
// not decide that itself, because voters have the key of the cluster's authority.
func (n *node) review(ctx context.Context, token string) (node string, votes bool, err error) {
	if node, err = n.Orchestrator.Review(ctx, token); err != nil {
		return "", false, err
	}
	m, err := n.Orchestrator.Machine(ctx, node, false)
	return node, m.Votes, err
}

// joinAny joins the cluster at the address of --join, or at the first address of the invitation that accepts
// the machine.
func (n *node) joinAny(ctx context.Context, a member.JoinRequest) (*member.Joined, error) {
	if n.invitation == nil {
		return member.Join(ctx, n.Join, a)
	}
	a.Token, a.NodeToken = n.invitation.Authority, n.invitation.Token
	errs := []error{errors.New("no node of the cluster accepts this machine")}
	for _, address := range n.invitation.Addresses {
		joined, err := member.Join(ctx, address, a)
		if err == nil {
			return joined, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// orchestratorTimeout is how long a node that is already in the log waits for the orchestrator at its start.
const orchestratorTimeout = 5 * time.Second

// askAfter is how long a node waits for a workload in the log before it asks the orchestrator.
const askAfter = time.Second

// workloads returns the source of information about this node's workloads, or nil without an orchestrator.
func (n *node) workloads() endpoint.Workloads {
	if n.Orchestrator == nil {
		return nil
	}
	return orchestrated{n}
}

type orchestrated struct{ *node }

// Workload waits until the log has a workload. If that takes too long, it asks the orchestrator, and returns
// its answer.
func (n orchestrated) Workload(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error) {
	ask := time.NewTicker(askAfter)
	defer ask.Stop()
	last := errors.New("the orchestrator does not know this workload")
	for {
		changed := n.log.Changed()
		view := n.log.View()
		listed := n.healer == nil || epoch.PoliciesListed(view)
		if w, ok := view.Workload(ref); ok && listed && (uid == "" || w.UID == uid) {
			return w.Event(), nil
		}
		select {
		case <-changed:
			continue
		case <-ctx.Done():
			if !listed {
				return nil, fmt.Errorf("the cluster's log does not have the orchestrator's policies yet (%w)", ctx.Err())
			}
			return nil, fmt.Errorf("its labels are not known yet, and so its policies: %w (%w)", last, ctx.Err())
		case <-ask.C:
		}
		if !listed {
			continue
		}
		w, err := n.Orchestrator.Workload(ctx, ref, uid)
		if w != nil && err == nil {
			return w, nil
		}
		if err != nil {
			last = err
		}
	}
}

func (n *node) followOrchestrator(context.Context) error {
	if n.Orchestrator == nil {
		return nil
	}
	n.onRunNoError(func(ctx context.Context) {
		for n.Orchestrator.Ready(ctx, n.Node) != nil && timing.Sleep(ctx, readyRetry) {
		}
	})
	if o, ok := n.Orchestrator.(interface {
		ReportStuck(ctx context.Context, f FollowConfig, stuck func() error)
	}); ok {
		n.onRunNoError(func(ctx context.Context) {
			o.ReportStuck(ctx, FollowConfig{Log: n.log, Cluster: n.Cluster, Node: n.Node}, n.appendsErr)
		})
	}
	if authority := n.members.Admitter.Authority; n.votes && authority != nil {
		n.onRunNoError(func(ctx context.Context) {
			ctx, stop := context.WithCancel(ctx)
			defer stop()
			token := authority.NewToken().Line()
			if n.healer != nil {
				token = "" // the leader publishes it
				go func() {
					select {
					case <-n.outdated:
						stop()
					case <-ctx.Done():
					}
				}()
			}
			n.Orchestrator.Follow(ctx, FollowConfig{
				Log: n.log, Cluster: n.Cluster, Node: n.Node, Authority: token, Silent: n.silent,
				Addresses: func() []string {
					all := append(slices.Clone(n.peers.Addresses()), n.peerAddress())
					slices.Sort(all)
					return slices.DeleteFunc(slices.Compact(all), func(a string) bool { return a == "" })
				},
			})
		})
	}
	return nil
}

func (n *node) silent(ctx context.Context) (names []string) {
	if states, err := n.members.Coordinator.States(n.report(n.server.Health())); err == nil { // only the leader has the states
		for i := range states {
			if states[i].Silent() {
				names = append(names, states[i].Name)
			}
		}
		return names
	}
	ctx, cancel := context.WithTimeout(ctx, orchestratorTimeout)
	defer cancel()
	status, err := n.members.Peers.Cluster(n.members.Peers.Leader()).Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil || status.Msg.Partial {
		return nil
	}
	for _, x := range status.Msg.Nodes {
		if x.Silent {
			names = append(names, x.Name)
		}
	}
	return names
}

// readyRetry is the pause before this node reports again that it can run workloads.
const readyRetry = 5 * time.Second
