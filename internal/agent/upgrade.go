package agent

import (
	"context"
	"strings"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/agent/config"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/upgrades"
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
		if !status.Unfinished {
			return text, nil
		}
		if keys := n.refusedKeys(); len(keys) > 0 {
			text += "; but " + status.Previous + " refuses the flags and keys " + strings.Join(keys, ", ") + ": give them as environment variables"
		}
		if names := c.OldFollowers.Names(); len(names) > 0 {
			text += "; the finish ends a `varve log follow` of " + strings.Join(names, ", ") + ": upgrade it first"
		}
		return text, nil
	}
	if keys := n.refusedKeys(); len(keys) > 0 && upgrade.Of(n.log.View(), n.Version).Unfinished {
		n.Logger.Warn("the previous release would not start with these settings; give them as environment variables", "keys", keys)
	}
	if !n.votes {
		return part.Status("upgrade", check)
	}
	return part.Task(finisher.Run, part.Check{Name: "upgrade", Run: check})
}

// refusedKeys returns the settings that would stay after a rollback, and stop the agent. Helm puts the previous flags back.
func (n node) refusedKeys() []string {
	if n.Orchestrator != nil {
		return nil
	}
	return upgrades.RefusedKeys(config.Keys(&n.Config))
}

// upgradeMetrics returns what a scrape says about the upgrade.
func (n node) upgradeMetrics(c *membership) (unfinished bool, endsNS int64, oldFollowers int) {
	return upgrade.Of(n.log.View(), n.Version).Unfinished, c.UpgradeEndsNS(), len(c.OldFollowers.Names())
}

func (n node) upgradeWait() time.Duration {
	return upgrades.Wait(n.UpgradeFinishAfter, n.UpgradeFinish, n.Version)
}
