package agent

import (
	"context"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/features"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Register gives c the hooks of all features. It adds their settings to l, which sets their defaults.
func Register(l *setting.List, c *node.Config) {
	for _, f := range features.All() {
		registrar, ok := f.(node.Registrar)
		if !ok {
			continue
		}
		hooks := registrar.Agent()
		c.Features = append(c.Features, hooks)
		if hooks.Settings != nil {
			hooks.Settings(l, c)
		}
	}
}

// forFeatures returns what features see of a node that has its log. Later steps set the other fields.
func (n agent) forFeatures() *node.Agent {
	return &node.Agent{
		Config:          n.Config,
		ID:              n.id,
		Votes:           n.votes,
		Listen:          n.listen,
		FixedRanges:     n.fixedRanges,
		Components:      n.parts,
		Log:             n.log,
		Source:          n.source,
		Past:            n.past,
		HoldHistory:     n.holdHistory,
		Vocabularies:    n.vocabularies,
		Credentials:     n.credentials,
		Peers:           n.peers,
		Port:            n.port,
		ClusterPort:     n.clusterPort(),
		Logins:          n.Orchestrator,
		CredentialFiles: []func() error{n.credentials.Err},
	}
}

// steps yields the steps of each feature: those in an agent, or those in a recorder.
func (n agent) steps(yield func(node.Steps) bool) {
	for _, f := range n.Features {
		steps := f.Steps
		if n.Node == recorded.Node {
			steps = f.Recorder
		}
		if !yield(steps) {
			return
		}
	}
}

// featureParts returns the parts of all features for one step.
func (n agent) featureParts(step func(node.Steps) func(*node.Agent) []component.Component) (all []component.Component) {
	for steps := range n.steps {
		if parts := step(steps); parts != nil {
			all = append(all, parts(n.env)...)
		}
	}
	return all
}

// callFeatures takes one step in all features, and stops at the first error.
func (n agent) callFeatures(ctx context.Context, step func(node.Steps) func(context.Context, *node.Agent) error) error {
	for steps := range n.steps {
		if take := step(steps); take != nil {
			if err := take(ctx, n.env); err != nil {
				return err
			}
		}
	}
	return nil
}

func kernelStep(s node.Steps) func(context.Context, *node.Agent) error  { return s.Kernel }
func journalStep(s node.Steps) func(*node.Agent) []component.Component  { return s.Journal }
func hostStep(s node.Steps) func(*node.Agent) []component.Component     { return s.Host }
func observeStep(s node.Steps) func(context.Context, *node.Agent) error { return s.Observe }
func memberStep(s node.Steps) func(*node.Agent) []component.Component   { return s.Member }
func serveStep(s node.Steps) func(context.Context, *node.Agent) error   { return s.Serve }
