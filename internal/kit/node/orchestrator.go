package node

import (
	"cmp"
	"context"
	"net/netip"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
)

// Registry returns what the orchestrator knows about machines, or nil without an orchestrator.
func (c *Config) Registry() epoch.Registry {
	if c.Orchestrator == nil {
		return nil
	}
	return c.Orchestrator.Registry(c.Node)
}

// VoterLabel returns the label of the machines that may vote; empty: there is none.
func (c *Config) VoterLabel() orchestrator.VoterLabel {
	if c.Orchestrator == nil {
		return ""
	}
	return c.Orchestrator.VoterLabel()
}

// TakeMachine completes the settings from the orchestrator's description. The node stays a voter if keepsVote is true.
func (c *Config) TakeMachine(m orchestrator.Machine, keepsVote bool) {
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

// EnablesFamily reports whether the IP family of an address is enabled.
func (c *Config) EnablesFamily(a netip.Addr) bool {
	if a.Is4() {
		return c.EnableIPv4
	}
	return c.EnableIPv6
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

// OrchestratorTimeout is how long a node that is already in the log waits for the orchestrator.
const OrchestratorTimeout = 5 * time.Second

// SecretInterval is how often the agent asks the orchestrator for a secret again.
const SecretInterval = 30 * time.Second

// NodeRanges returns what asks the orchestrator for the ranges of a node, if it gives some.
func (c *Config) NodeRanges() func(context.Context, string) ([]netip.Prefix, error) {
	if c.Orchestrator == nil || !c.PodRanges {
		return nil
	}
	return func(ctx context.Context, node string) ([]netip.Prefix, error) {
		ctx, cancel := context.WithTimeout(ctx, OrchestratorTimeout)
		defer cancel()
		m, err := c.Orchestrator.Machine(ctx, node, false)
		return m.Ranges, err
	}
}
