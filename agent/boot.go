package agent

import (
	"cmp"
	"context"
	"errors"
	"net"
	"strconv"

	"github.com/varve-net/varve/agent/internal/config"
	"github.com/varve-net/varve/agent/internal/early"
	"github.com/varve-net/varve/agent/internal/join"
	"github.com/varve-net/varve/agent/internal/reconcile"
	"github.com/varve-net/varve/internal/view/recorded"
)

// enforceStored reads the state directory. After a boot, it puts the host's policies into the kernel.
func (s start) enforceStored(ctx context.Context, cfg config.Config) (join.Config, *join.Stored, error) {
	_, number, _ := net.SplitHostPort(cfg.ClusterAddress)
	clusterPort, _ := strconv.ParseUint(number, 10, 16) // 0 if it is off
	firewall := &early.Firewall{
		Kernel:      cfg.KernelConfig(s.mapSizes),
		Configured:  config.MapSizes(&cfg),
		ClusterPort: uint16(clusterPort),
		TunnelPort:  uint16(cfg.TunnelPort),
		Logger:      cfg.Logger,
	}
	s.parts.OnClose(firewall.Close)
	j := cfg.StartSettings(s.named)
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
