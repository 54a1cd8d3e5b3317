package config

import (
	"context"
	"log/slog"
	"path/filepath"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/nodes/boot"
	"github.com/varve-net/varve/internal/nodes/join"
	"github.com/varve-net/varve/internal/nodes/nodemark"
	"github.com/varve-net/varve/internal/witnesses/signer"
)

// StartSettings returns the settings that decide how the node starts. named says that one has given the node's name.
func (c Config) StartSettings(named bool) join.Config {
	return join.Config{
		StateDir: c.StateDir, DNSSocket: c.DNSSocket, Speaker: speakerlink.FolderOf(c.Socket),
		Kernel:  dataplane.Config{PinDir: c.BPFRoot, HostRecord: HostRecord(c.StateDir)},
		Cluster: c.Cluster, Node: c.Node, Named: named, Join: c.Join, Token: c.Token, Reset: c.Reset, Archive: c.Archive,
		ClusterAddress: c.ClusterAddress, NoPort: c.ClusterAddress == ClusterAddressOff, Orchestrated: c.Orchestrator != nil,
		DefaultStateDir: c.Defaulted.StateDir, Marks: c.Marks(), SettingsChanged: c.SettingsChanged,
		FindMissing: c.findMissing, OnWait: func(string) {}, OnNetwork: func() {}, Logger: c.Logger,
	}
}

// DefaultBPFRoot is where the machine's own agent has its pins, unless its settings say otherwise.
const DefaultBPFRoot = "/sys/fs/bpf/varve"

// Marks returns the folder of the machine's mark, or "" if the agent has nothing to do with it. Only one agent of a
// machine can have the default pins, so that is its own one. With other pins, it needs OwnsMachine, or the mark must name
// them. In Kubernetes, a node gets its state back by itself.
func (c Config) Marks() nodemark.Folder {
	const folder = nodemark.DefaultFolder
	root := filepath.Clean(c.BPFRoot)
	if c.Orchestrator != nil {
		return ""
	}
	if c.OwnsMachine || root == DefaultBPFRoot {
		return folder
	}
	m := folder.Read(nodemark.ThisMachine())
	if m != nil && m.BPFRoot == root {
		return folder
	}
	return ""
}

// findMissing is for [join.Config].
func (c Config) findMissing(ctx context.Context, id cluster.Identity, p *past.Past, view fsm.View) (backup.Missing, error) {
	witnesses, err := signer.OpenWitnesses(c.StateDir, c.WitnessFile)
	if err != nil {
		return backup.Missing{}, err
	}
	return backup.FindMissing(ctx, backup.Config{Identity: id, BPFRoot: c.BPFRoot, Past: p, Witnesses: witnesses}, view)
}

// PlanStart returns how an agent with these settings would start, for `varve doctor`. It changes nothing.
func (c Config) PlanStart(ctx context.Context) (doctor.Start, error) {
	c.Logger = slog.New(slog.DiscardHandler)
	j := c.StartSettings(c.Node != "")
	j.Thorough, j.Registry = true, c.Registry()
	d, rebuilt, err := join.Plan(ctx, j)
	stuck := d.Step == boot.Wait && (c.HasRun() || j.Marks.Read(nodemark.ThisMachine()) != nil)
	blocked := stuck || d.Step == boot.AwaitOperator || d.Step == boot.Refuse
	return doctor.Start{Action: d.Step.Action(), Reason: d.Reason, Rebuilds: rebuilt, Blocked: blocked}, err
}
