//go:build linux

package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// This file enforces the stored policies of a host after a boot, before the agent writes or decides anything
// (ADR 125). It connects no container, and announces nothing: the state may be stale or foreign.

// EarlyFirewall is the host firewall until the agent has started.
type EarlyFirewall struct {
	Kernel dataplane.Config
	// Configured has the sizes of maps that must not grow.
	Configured              map[string]uint32
	ClusterPort, TunnelPort uint16
	Logger                  *slog.Logger

	kernel   *dataplane.Dataplane
	stop     context.CancelFunc
	watching sync.WaitGroup
}

// Enforce puts the tables of a state into the kernel, if a policy selects the node. Until Close, new interfaces get
// the programs. The error may be a [Growth].
func (f *EarlyFirewall) Enforce(ctx context.Context, view fsm.View, node string) error {
	self, ok := view.Node(node)
	if !ok {
		return nil
	}
	if self.Left {
		return fmt.Errorf("node %s: %w", node, projections.ErrUnknownNode)
	}
	if _, _, selected := projections.HostOf(view, self); !selected {
		return nil
	}
	var err error
	if err := f.Close(); err != nil {
		return err
	}
	f.kernel, err = dataplane.LoadForHost(ctx, f.Kernel, datapath.HostPrefix)
	if f.kernel == nil {
		return err
	}
	ctx, f.stop = context.WithCancel(ctx)
	if err := f.write(ctx, view, node); err != nil {
		return err
	}
	spec := dataplane.ServiceSpec{HostPrefix: datapath.HostPrefix, Addresses: slices.Concat(self.TunnelAddresses, self.Addresses)}
	if err = f.kernel.AttachHostPolicy(spec); err == nil {
		f.Logger.Info("the stored policies of this host are in force", "revision", view.Revision())
	}
	f.followInterfaces(ctx, spec)
	return err
}

// write makes one round, so that tables which do not fit end as they do in a running agent.
func (f *EarlyFirewall) write(ctx context.Context, view fsm.View, node string) error {
	if err := f.kernel.SetAlwaysOpenPorts(f.ClusterPort, f.TunnelPort); err != nil {
		return err
	}
	if err := f.kernel.SetHostFirewall(false); err != nil { // nobody listens at the cluster port yet
		return err
	}
	grower := &Grower{Capacities: f.kernel.Capacities, Configured: f.Configured}
	grower.Loop = New(Config{
		Node: node, Log: stoppedLog{view}, Kernel: headless{f.kernel}, Interfaces: endpoint.NewBindings(node).Of, Parts: new(component.Set),
		Observe: func(metrics.Round) {}, Record: func(digestlog.Record) {}, Logger: f.Logger,
		Room: Room{
			Capacities: f.kernel.Capacities, KernelTables: f.kernel.KernelTables, Grows: grower.Grows, MaxRows: grower.MaxRows(),
		},
	})
	_, err := grower.Loop.Round(ctx)
	if !grower.Loop.Stalled() {
		return nil
	}
	if larger := grower.Needed(); len(larger) > 0 {
		return larger
	}
	return err
}

func (f *EarlyFirewall) followInterfaces(ctx context.Context, spec dataplane.ServiceSpec) {
	report := func(err error) {
		if err != nil {
			f.Logger.Error("new interfaces stay closed until the agent has started", "error", err)
		}
	}
	changed := make(chan struct{}, 1)
	f.watching.Go(func() {
		defer close(changed)
		report(hostnet.Watch(ctx, spec.HostPrefix, changed))
	})
	f.watching.Go(func() {
		for range changed {
			report(f.kernel.AttachHostPolicy(spec))
		}
	})
}

// Close releases the pins. The policies stay in force.
func (f *EarlyFirewall) Close() error {
	if f.kernel == nil {
		return nil
	}
	f.stop()
	f.watching.Wait()
	err := f.kernel.Close()
	f.kernel = nil
	return err
}

// headless stores no revision in the kernel. That would count as a witness, and as the mark of a complete start.
type headless struct{ *dataplane.Dataplane }

func (headless) SetHead(dataplane.Head) error { return nil }

type stoppedLog struct{ view fsm.View }

func (l stoppedLog) View() fsm.View                         { return l.view }
func (stoppedLog) Wait(context.Context, log.Revision) error { return errors.ErrUnsupported }
