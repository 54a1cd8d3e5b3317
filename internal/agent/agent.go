package agent

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"sync"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/agent/apisocket"
	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/ipam"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/l2"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/internal/reconcile"
	"github.com/varve-net/varve/log"
)

// Run runs an agent until ctx ends or a part of it fails. Programs, maps and links stay pinned, so traffic
// and policy go on after it. cfg must come from [Register].
func Run(ctx context.Context, cfg node.Config) error {
	p := process{portOptional: cfg.PortIsOptional(), named: cfg.Node != "", waits: func() {}}
	if cfg.Waits != nil {
		p.waits = sync.OnceFunc(cfg.Waits)
	}
	if err := cfg.Normalize(); err != nil {
		return err
	}
	p.fixedRanges = []netip.Prefix{cfg.IPv4Range, cfg.IPv6Range}
	p.ready = sync.OnceFunc(func() {
		if cfg.Ready != nil {
			close(cfg.Ready)
		}
	})
	p.socket = &apisocket.Socket{Path: cfg.Socket, Group: cfg.Group, ReaderGroup: cfg.ReaderGroup, Logger: cfg.Logger}
	defer p.socket.Close()
	defer context.AfterFunc(ctx, p.socket.Close)() // new clients must not wait for an agent that is stopping
	// The parts start again when the node gets another role, range or IP family, or larger maps.
	for p.mapSizes = node.MapSizes(&cfg); ; {
		parts, restart := context.WithCancelCause(ctx)
		err := run(parts, cfg, p, restart)
		p.change, _ = errors.AsType[*nodes.EndpointChange](context.Cause(parts))
		restart(nil)
		p.newRole = errors.Is(err, member.ErrNewRole)
		p.needsSpace = cfg.HasRun() && nodes.DiskCaused(cfg.StateDir, err)
		if p.needsSpace && ctx.Err() == nil {
			cfg.Logger.Error("the agent cannot write to its state directory, and waits for the disk", "error", err)
			continue
		}
		if errors.Is(err, member.ErrRemoved) { // the node's own log may not say so
			err = errors.Join(err, l2.Silence(cfg.BPFRoot), bgp.DismissSpeaker(speakerlink.FolderOf(cfg.Socket)))
		}
		justRemoved := p.change == nil && errors.Is(err, member.ErrRemoved) && !p.removed
		canRejoin := cfg.Token != "" || cfg.Orchestrator != nil
		p.removed = justRemoved && canRejoin
		if errors.Is(err, log.ErrCorrupt) && p.change == nil {
			left, failed := nodes.JoinConfig{StateDir: cfg.StateDir, Logger: cfg.Logger}.LeaveOldEpoch(ctx)
			if left && failed == nil {
				continue
			}
			err = errors.Join(err, failed)
		}
		startsAgain := p.change != nil || p.removed || p.newRole
		describedAgain := errors.Is(err, ipam.ErrNewRange) || errors.Is(err, errMachineChanged)
		if larger, ok := errors.AsType[reconcile.Growth](err); ok {
			cfg.Logger.Info("maps are nearly full, and are replaced by larger ones", "entries", map[string]uint32(larger))
			maps.Copy(p.mapSizes, larger)
		} else if !startsAgain && !describedAgain {
			return err
		}
	}
}

// process has what stays while the parts of an agent start again.
type process struct {
	socket              *apisocket.Socket
	ready               func() // reports that the node enforces policy and answers calls
	portOptional        bool   // see Config.PortIsOptional
	waits               func() // see Config.Waits
	named               bool   // a setting has given the node's name
	newRole, needsSpace bool   // see nodes.JoinConfig
	mapSizes            map[string]uint32
	fixedRanges         []netip.Prefix        // those of the settings, not of the orchestrator
	removed             bool                  // the cluster has removed this node
	change              *nodes.EndpointChange // the epoch that the node enters; nil: it stays in its own
}
