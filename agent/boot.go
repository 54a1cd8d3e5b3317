package agent

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"strconv"

	"github.com/varve-net/varve/agent/internal/boot"
	"github.com/varve-net/varve/agent/internal/early"
	"github.com/varve-net/varve/agent/internal/join"
	"github.com/varve-net/varve/agent/internal/reconcile"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/feature/bgp/link"
	"github.com/varve-net/varve/internal/feature/hostcheck"
	"github.com/varve-net/varve/internal/view/recorded"
)

// startSettings returns the settings that decide how the node starts. named says that one has given the node's name.
func (c Config) startSettings(named bool) join.Config {
	return join.Config{
		StateDir: c.StateDir, DNSSocket: c.DNSSocket, Speaker: link.FolderOf(c.Socket),
		Kernel:  dataplane.Config{PinDir: c.BPFRoot, HostRecord: HostRecord(c.StateDir)},
		Cluster: c.Cluster, Node: c.Node, Named: named, Join: c.Join, Token: c.Token, Reset: c.Reset, Archive: c.Archive,
		ClusterAddress: c.ClusterAddress, NoPort: c.ClusterAddress == ClusterAddressOff, Orchestrated: c.Orchestrator != nil,
		FindMissing: c.findMissing, OnWait: func(string) {}, OnNetwork: func() {}, Logger: c.Logger,
	}
}

// enforceStored reads the state directory. After a boot, it puts the host's policies into the kernel.
func (s start) enforceStored(ctx context.Context, cfg Config) (join.Config, *join.Stored, error) {
	_, number, _ := net.SplitHostPort(cfg.ClusterAddress)
	clusterPort, _ := strconv.ParseUint(number, 10, 16) // 0 if it is off
	firewall := &early.Firewall{
		Kernel: cfg.kernelConfig(s.mapSizes), Configured: mapSizes(&cfg), ClusterPort: uint16(clusterPort), TunnelPort: uint16(cfg.TunnelPort), Logger: cfg.Logger,
	}
	s.parts.OnClose(firewall.Close)
	j := cfg.startSettings(s.named)
	j.Removed = s.removed
	j.Change = s.change
	j.NewRole = s.newRole
	j.NeedsSpace = s.needsSpace
	j.Thorough = s.newRole // a machine that gives way to its duplicate needs the state
	j.Release, j.OnNetwork = firewall.Close, s.waits
	j.Enforce = func(ctx context.Context, stored *join.Stored) error {
		if !stored.Booted {
			return nil
		}
		err := firewall.Enforce(ctx, stored.View, cmp.Or(stored.ID.Node, cfg.Node))
		if _, grows := errors.AsType[reconcile.Growth](err); grows || err == nil {
			return err
		}
		cfg.Logger.Error("the stored policies of this host are not in force until the agent has started", "error", err)
		return nil
	}
	stored := j.Read(ctx)
	if stored.ID.Node == recorded.Node || cfg.Node == recorded.Node {
		return j, stored, errRecordersLog
	}
	return j, stored, j.Enforce(ctx, stored)
}

// PlanStart returns how an agent with these settings would start, for `varve doctor`. It changes nothing.
func (c Config) PlanStart(ctx context.Context) (hostcheck.Start, error) {
	c.Logger = slog.New(slog.DiscardHandler)
	j := c.startSettings(c.Node != "")
	j.Thorough, j.Registry = true, c.registry()
	d, rebuilt, err := join.Plan(ctx, j)
	blocked := d.Step == boot.Wait && c.hasRun() || d.Step == boot.AwaitOperator || d.Step == boot.Refuse
	return hostcheck.Start{Action: d.Step.Action(), Reason: d.Reason, Rebuilds: rebuilt, Blocked: blocked}, err
}

// AllowCreate lets the agent with these settings create a cluster, for `varve cluster create`.
func (c Config) AllowCreate(ctx context.Context) error {
	return join.AllowCreate(ctx, c.startSettings(c.Node != ""))
}
