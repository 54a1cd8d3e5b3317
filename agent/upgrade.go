package agent

import (
	"context"
	"time"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/agent/internal/upgrades"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/view/upgrade"
)

// followUpgrade returns the part that finishes an upgrade, and lets the API ask for it. Its check never fails, so that
// a rollout continues.
func (n node) followUpgrade(c *membership) part.Part {
	finisher := &upgrades.Finisher{
		Author:   n.author(n.log),
		History:  n.past,
		StateDir: n.StateDir,
		Version:  n.Version,
		Nodes: func() []member.State {
			nodes, _ := c.Coordinator.States(member.Report{UpgradeWait: n.upgradeWait()}) // it fails if another node leads
			return nodes
		},
		CheckClock: n.log.CheckClock,
		Now:        time.Now,
		Logger:     n.Logger,
	}
	c.UpgradeEndsNS = func() int64 {
		if c.leads() {
			return finisher.EndsNS()
		}
		return c.reporter.UpgradeEndsNS()
	}
	check := func(context.Context) (string, error) {
		view := n.log.View()
		status := upgrade.Of(view, n.Version)
		text := upgrades.Describe(status, c.UpgradeEndsNS(), time.Now(), n.UpgradeFinish)
		if view.FinishedUpgrade().Revision == 0 && n.HasUpgradeFlags() {
			text += "; but " + status.Previous + " refuses the flags and keys upgrade-finish*: give them as environment variables"
		}
		return text, nil
	}
	if !n.votes {
		return part.Status("upgrade", check)
	}
	return part.Task(finisher.Run, part.Check{Name: "upgrade", Run: check})
}

func (n node) upgradeWait() time.Duration {
	return upgrades.Wait(n.UpgradeFinishAfter, n.UpgradeFinish, n.Version)
}
