package agent

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/ipam"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// errMachineChanged ends the parts of an agent, which then start again with the orchestrator's new description. Traffic goes on.
var errMachineChanged = errors.New("the orchestrator's description of this machine has changed")

// machineFollower is the part that follows the orchestrator's description of this machine. The result is that of a new start.
// It asks the orchestrator only at first, and when the log shows a change. [ipam.Mover] follows the ranges.
type machineFollower struct {
	agent
	announcer *self.Announcer
}

// machineSigns is what the log has about the orchestrator's description of a machine.
type machineSigns struct {
	zone                   string
	controlPlane, selected bool
	note                   log.Revision
}

func (f *machineFollower) signs(view fsm.View) machineSigns {
	s := machineSigns{note: f.lastNote(view)}
	if n, ok := view.Node(f.Node); ok {
		s.zone = n.OrchestratorLabels[orchestrator.ZoneLabel]
		_, s.controlPlane = n.OrchestratorLabels[orchestrator.ControlPlaneLabel]
		s.selected = f.VoterLabel().Selects(n.OrchestratorLabels)
	}
	return s
}

// lastNote returns the revision of the last note that tells this node to ask the orchestrator about itself.
func (n agent) lastNote(view fsm.View) log.Revision {
	return view.StreamRevision("note/" + epoch.NoteNode(n.Node))
}

// Run implements [component.Component]. It returns errMachineChanged if the node cannot follow while its parts run.
func (f *machineFollower) Run(ctx context.Context) error {
	var followed *machineSigns
	for range timing.Ticks(ctx, component.Retry) {
		signs := f.signs(f.log.View())
		if followed != nil && *followed == signs {
			continue
		}
		switch err := f.follow(ctx); {
		case err == nil:
			followed = &signs
		case errors.Is(err, errMachineChanged):
			f.log.HandOver()
			return err
		case ctx.Err() == nil:
			f.Logger.Warn("cannot follow the orchestrator's description of this machine; it is tried again", "error", err)
			timing.Sleep(ctx, askRetry)
		}
	}
	return nil
}

// follow asks the orchestrator, and acts on the answer.
func (f *machineFollower) follow(ctx context.Context) error {
	asking, cancel := context.WithTimeout(ctx, node.OrchestratorTimeout)
	defer cancel()
	m, err := f.Orchestrator.Machine(asking, f.Node, false)
	if err != nil {
		return err
	}
	c := *f.settings
	c.TakeMachine(m, f.votes)
	if recorded, ok := self.In(f.log.View(), f.id); ok {
		c.TakeRecord(recorded, false)
	}
	if c.Worker && !f.Worker && !f.votes {
		f.Logger.Info("the orchestrator no longer lets this node vote, so it becomes a worker")
		return errMachineChanged
	}
	place := self.Place{Zone: c.Zone, KubeAPIServer: c.KubeAPIServer, MachineAddresses: m.Addresses}
	if err := f.announcer.SetPlace(ctx, place); err != nil {
		return err
	}
	i := slices.IndexFunc(m.Ranges, f.isNewFamily)
	if i < 0 {
		return nil
	}
	if err := ipam.Taken(f.log.View(), f.Node, m.Ranges[i]); err != nil && f.PodRanges {
		return err
	}
	f.Logger.Info("the orchestrator has given this node another IP family; new containers get it", "range", m.Ranges[i])
	return errMachineChanged
}

// isNewFamily reports whether a new start would add the IP family of a range.
func (f *machineFollower) isNewFamily(r netip.Prefix) bool {
	atStart := ipam.Families{}.With(f.podFamilies...)
	isNew := atStart.With(r.Addr()) != atStart
	return isNew && f.settings.EnablesFamily(r.Addr()) && !f.EnablesFamily(r.Addr())
}

// reportReady tells the orchestrator that this machine can run workloads. It repeats that after each note, until ctx ends.
func (n agent) reportReady(ctx context.Context) {
	for ctx.Err() == nil {
		note := n.lastNote(n.log.View())
		n.watcher.WhileCurrent(ctx, func(ctx context.Context) {
			for n.Orchestrator.Ready(ctx, n.Node) != nil && timing.Sleep(ctx, readyRetry) {
			}
		})
		for range timing.Ticks(ctx, component.Retry) {
			if n.lastNote(n.log.View()) != note {
				break
			}
		}
	}
}

const (
	// readyRetry is the pause before this node reports again that it can run workloads.
	readyRetry = 5 * time.Second
	// askRetry is the pause after the orchestrator has not described this machine. All nodes may be asking.
	askRetry = 30 * time.Second
)
