package node

import (
	"context"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Registrar is a feature that has settings, or work in the agent.
type Registrar interface {
	// Agent returns new hooks, which share no state with earlier ones.
	Agent() Hooks
}

// Hooks are what a feature adds to the agent. Each may be nil. The agent calls one kind of hook for all features, in the
// order of their list, before it goes on to the next kind.
type Hooks struct {
	// Settings adds flags, and values of the Helm chart. Later hooks get a copy of the Config.
	Settings func(*setting.List, *Config)
	// Connect is called after Fill. It makes clients that work only where the agent itself runs.
	Connect func(*Config) error
	// Check replaces zero values by defaults, and refuses settings that cannot work.
	Check func(*Config, *setting.Problems)
	// Metrics declares series, whenever the parts of the agent start.
	Metrics func(*metrics.Metrics)
	// Scrape gives the values of the series that are read at each scrape. It must return at once.
	Scrape func(*Agent, metrics.Scrape)

	// Steps are those in an agent.
	Steps
	// Recorder has the steps in `varve recorder`, which has no kernel. It does not call Kernel, Journal and Host.
	Recorder Steps
}

// Steps are the moments of a start at which a feature can act, in their order. All but Fill come again when the parts
// of the agent start again. The fields of [Agent] say from which step on they are set.
type Steps struct {
	// Fill derives settings from the flags. Its error names the flag.
	Fill func(*Config, *pflag.FlagSet) error
	// Kernel sets up the host, after the programs are loaded and before the node announces itself.
	Kernel func(context.Context, *Agent) error
	// Journal returns parts that start as soon as the node can append.
	Journal func(*Agent) []component.Component
	// Host returns parts that start before the first round, and follow each round in the order of the list.
	Host func(*Agent) []component.Component
	// Observe adds parts that watch the node or copy its records. Policy is in force by then.
	Observe func(context.Context, *Agent) error
	// Member returns parts that depend on the node's role in its cluster.
	Member func(*Agent) []component.Component
	// Serve adds listeners, and lines of `varve status`.
	Serve func(context.Context, *Agent) error
}

// Fill calls Fill of all features, and stops at the first error. recorder chooses their steps in a recorder.
func (c *Config) Fill(flags *pflag.FlagSet, recorder bool) error {
	for _, f := range c.Features {
		fill := f.Fill
		if recorder {
			fill = f.Recorder.Fill
		}
		if fill == nil {
			continue
		}
		if err := fill(c, flags); err != nil {
			return err
		}
	}
	return nil
}

// Connect calls Connect of all features, and stops at the first error.
func (c *Config) Connect() error {
	for _, f := range c.Features {
		if f.Connect == nil {
			continue
		}
		if err := f.Connect(c); err != nil {
			return err
		}
	}
	return nil
}
