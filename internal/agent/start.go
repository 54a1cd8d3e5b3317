package agent

import (
	"context"
	"log/slog"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/witnesses"
)

// startSettings returns the settings that decide how the node starts. named says that one has given the node's name.
func startSettings(c node.Config, named bool) nodes.JoinConfig {
	return nodes.JoinConfig{
		StateDir: c.StateDir, DNSSocket: c.DNSSocket, Speaker: speakerlink.FolderOf(c.Socket),
		Kernel:  dataplane.Config{PinDir: c.BPFRoot, HostRecord: node.HostRecord(c.StateDir)},
		Cluster: c.Cluster, Node: c.Node, Named: named, Join: c.Join, Token: c.Token, Reset: c.Reset, Archive: c.Archive,
		ClusterAddress: c.ClusterAddress, NoPort: c.ClusterAddress == node.ClusterAddressOff, Orchestrated: c.Orchestrator != nil,
		DefaultStateDir: c.Defaulted.StateDir, Marks: nodes.Marks(&c), SettingsChanged: c.SettingsChanged,
		FindMissing: findMissing(c), OnWait: func(string) {}, OnNetwork: func() {}, Logger: c.Logger,
	}
}

// findMissing is for [nodes.JoinConfig].
func findMissing(c node.Config) func(context.Context, cluster.Identity, *past.Past, fsm.View) (backup.Missing, error) {
	return func(ctx context.Context, id cluster.Identity, p *past.Past, view fsm.View) (backup.Missing, error) {
		witnesses, err := witnesses.OpenWitnesses(c.StateDir, c.WitnessFile)
		if err != nil {
			return backup.Missing{}, err
		}
		return backup.FindMissing(ctx, backup.Config{Identity: id, BPFRoot: c.BPFRoot, Past: p, Witnesses: witnesses}, view)
	}
}

// PlanStart returns how an agent with these settings would start, for `varve doctor`. It changes nothing.
func PlanStart(ctx context.Context, c node.Config) (doctor.Start, error) {
	c.Logger = slog.New(slog.DiscardHandler)
	j := startSettings(c, c.Node != "")
	j.Thorough, j.Registry = true, c.Registry()
	d, rebuilt, err := nodes.JoinPlan(ctx, j)
	stuck := d.Step == nodes.Wait && (c.HasRun() || j.Marks.Read(nodes.ThisMachine()) != nil)
	blocked := stuck || d.Step == nodes.AwaitOperator || d.Step == nodes.Refuse
	return doctor.Start{Action: d.Step.Action(), Reason: d.Reason, Rebuilds: rebuilt, Blocked: blocked}, err
}

// AllowCreate lets the agent with these settings create a cluster, for `varve cluster create`.
func AllowCreate(ctx context.Context, c node.Config) error {
	return nodes.AllowCreate(ctx, startSettings(c, c.Node != ""))
}
