package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"strconv"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/reconcile"
)

// enforceStored reads the state directory. After a boot, it puts the host's policies into the kernel.
func (s start) enforceStored(ctx context.Context, cfg node.Config) (nodes.JoinConfig, *nodes.Stored, error) {
	firewall := newFirewall(cfg, s.mapSizes)
	s.parts.OnClose(firewall.Close)
	j := startSettings(cfg, s.named)
	j.Removed = s.removed
	j.Change = s.change
	j.NewRole = s.newRole
	j.NeedsSpace = s.needsSpace
	j.Thorough = s.newRole // a machine that gives way to its duplicate needs the state
	j.Release, j.OnNetwork = firewall.Close, s.waits
	j.Enforce = func(ctx context.Context, stored *nodes.Stored) error {
		if !stored.Booted {
			return nil
		}
		view, name, err := stored.HostFirewall()
		if err == nil {
			err = firewall.Enforce(ctx, view, cmp.Or(name, cfg.Node))
		}
		if _, grows := errors.AsType[reconcile.Growth](err); grows || err == nil {
			return err
		}
		if _, loaded := dataplane.Pinned(cfg.BPFRoot); !loaded && enforceWithDefaults(ctx, cfg, stored) == nil {
			cfg.Logger.Warn("the host firewall cannot be loaded with these settings, and uses the default ones", "error", err)
			return nil
		}
		cfg.Logger.Error("the stored policies of this host are not in force until the agent has started", "error", err)
		return nil
	}
	stored := j.Read(ctx)
	if stored.ID.Node == recorded.Node {
		return j, stored, errRecordersLog
	}
	err := j.Enforce(ctx, stored)
	if err == nil && cfg.Node == recorded.Node {
		err = errRecordersLog
	}
	return j, stored, err
}

// EnforceStored puts the stored policies of the host into the kernel after a boot. It is for an agent that cannot
// start because of its settings, and needs only StateDir, BPFRoot and Logger. It writes no file.
func EnforceStored(ctx context.Context, cfg node.Config) error {
	if started, _ := dataplane.Pinned(cfg.BPFRoot); started {
		return nil
	}
	err := enforceWithDefaults(ctx, cfg, startSettings(cfg, false).Read(ctx))
	if err != nil {
		return fmt.Errorf("the stored policies of this host are not in force: %w", err)
	}
	return nil
}

// enforceWithDefaults enforces the host's policies without the settings that can keep the programs from loading.
func enforceWithDefaults(ctx context.Context, cfg node.Config, stored *nodes.Stored) error {
	plain := node.Config{
		StateDir: cfg.StateDir, BPFRoot: cfg.BPFRoot, ClusterAddress: cfg.ClusterAddress, TunnelPort: cfg.TunnelPort,
		EnableIPv4: true, EnableIPv6: true, Logger: cfg.Logger,
	}
	view, name, err := stored.HostFirewall()
	if err != nil {
		return err
	}
	sizes := map[string]uint32{}
	for {
		firewall := newFirewall(plain, sizes)
		err := firewall.Enforce(ctx, view, name)
		closeErr := firewall.Close()
		larger, grows := errors.AsType[reconcile.Growth](err)
		if !grows || closeErr != nil {
			return errors.Join(err, closeErr)
		}
		maps.Copy(sizes, larger)
	}
}

func newFirewall(cfg node.Config, mapSizes map[string]uint32) *reconcile.EarlyFirewall {
	_, number, _ := net.SplitHostPort(cfg.ClusterAddress) // empty if it is off
	clusterPort, _ := strconv.ParseUint(number, 10, 16)   // then 0
	return &reconcile.EarlyFirewall{
		Kernel:      cfg.KernelConfig(mapSizes),
		Configured:  node.MapSizes(&cfg),
		ClusterPort: uint16(clusterPort),
		TunnelPort:  uint16(cfg.TunnelPort),
		Logger:      cfg.Logger,
	}
}
