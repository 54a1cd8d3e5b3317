package config

import (
	"cmp"
	"context"
	"net/netip"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/internal/feature/orchestrator"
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
	Follow(ctx context.Context, f orchestrator.FollowConfig)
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

// Registry returns what the orchestrator knows about machines, or nil if it cannot prove that one is gone.
func (c *Config) Registry() epoch.Registry {
	if o, ok := c.Orchestrator.(orchestrator.RegistrySource); ok {
		return o.Registry(c.Node)
	}
	return nil
}

// VoterLabel returns the label of the machines that may vote; empty: there is none.
func (c *Config) VoterLabel() orchestrator.VoterLabel {
	if o, ok := c.Orchestrator.(orchestrator.VoterSelector); ok {
		return o.VoterLabel()
	}
	return ""
}

// TakeMachine completes the settings from the orchestrator's description. The node stays a voter if keepsVote is true.
func (c *Config) TakeMachine(m Machine, keepsVote bool) {
	c.KubeAPIServer = c.KubeAPIServer || m.APIServer
	c.Zone = cmp.Or(c.Zone, m.Zone)
	c.Worker = c.Worker || (!m.Votes && !keepsVote)
	for _, r := range m.Ranges {
		of, enabled := &c.IPv6Range, c.EnableIPv6
		if r.Addr().Is4() {
			of, enabled = &c.IPv4Range, c.EnableIPv4
		}
		if c.PodRanges && enabled && !of.IsValid() {
			*of = r.Masked()
		}
	}
}

// TakeRecord completes the settings from the log's record of this node. undescribed says that the orchestrator has
// not answered.
func (c *Config) TakeRecord(recorded *fsm.Node, undescribed bool) {
	switch {
	case undescribed:
		c.KubeAPIServer = c.KubeAPIServer || recorded.KubeAPIServer
		c.Zone = cmp.Or(c.Zone, recorded.Zone)
	case recorded.Worker && !c.Worker && c.Orchestrator != nil:
		// The machine has become part of the control plane, and the leader would refuse that.
		c.KubeAPIServer = c.KubeAPIServer && recorded.KubeAPIServer
	}
	c.Worker = c.Worker || recorded.Worker // a worker stays a worker until it is removed
}
