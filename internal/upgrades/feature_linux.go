package upgrades

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings of upgrades, the parts that finish one and switch corrections on, and their metrics.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Metrics:  func(m *metrics.Metrics) { m.Declare(descUnfinished, descEnds, descOldFollowers) },
		Scrape:   scrape,
		Steps: node.Steps{
			Fill:    a.fill,
			Journal: func(n *node.Agent) []component.Component { return []component.Component{correctionsSwitch(n)} },
			Member:  func(n *node.Agent) []component.Component { return []component.Component{a.followUpgrade(n)} },
		},
		Recorder: node.Steps{
			Member: func(n *node.Agent) []component.Component {
				return []component.Component{a.followUpgrade(n), correctionsSwitch(n)}
			},
		},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	// finishAfter is the time from the last node's upgrade until the leader may finish the upgrade; 0: never. An upgrade to
	// the version finish does not wait for that time.
	finishAfter time.Duration
	finish      string
}

func (a *agent) addSettings(l *setting.List, _ *node.Config) {
	l.Under(setting.Cluster)
	l.Group("upgrade", "`helm rollback` works until an upgrade is finished; see docs/operations/upgrade.md")
	l.Add(&a.finishAfter, "upgrade-finish-after", upgrade.DefaultFinishAfter,
		"time from the last node's upgrade until the leader finishes the upgrade, and you cannot go back (0: never by itself)").
		Helm("upgrade.finishAfter").Comment("finish this long after the last node's upgrade; 0: never by itself").Preset("7d").Example(0).
		Schema(`type: [string, integer], minimum: 0, maximum: 0, if: {not: {const: "0"}}, then: {` + setting.IsDuration + "}")
	l.Add(&a.finish, "upgrade-finish", "",
		"finish the upgrade as soon as all nodes have this version, as 'varve node list' shows it").
		Helm("upgrade.finish").Comment("finish as soon as all nodes run exactly this version, as `varve version` prints it").Example("1.2.0").
		Schema("type: [string, integer, boolean]") // the templates refuse a boolean, and name the remedy
}

func (a *agent) fill(*node.Config, *pflag.FlagSet) error {
	switch {
	case a.finish == "true" || a.finish == "false":
		return fmt.Errorf("upgrade-finish: %s; give the new version, as `varve node list` shows it", a.finish)
	case a.finishAfter < 0:
		return fmt.Errorf("upgrade-finish-after: %s; give the duration without a minus, or 0 for never", a.finishAfter)
	}
	return nil
}

func correctionsSwitch(n *node.Agent) *CorrectionSwitch {
	s := &CorrectionSwitch{
		Author:           n.Author(),
		Leads:            n.Leads,
		Next:             n.Vocabularies.NextCorrections,
		AnnounceGateways: func(context.Context) error { return nil },
		Logger:           n.Logger,
	}
	if n.Announcer != nil { // a recorder has none
		s.AnnounceGateways, s.Replay = n.Announcer.AnnounceGateways, ReplayAt(n.Socket)
	}
	return s
}

// followUpgrade returns the part that finishes an upgrade, and lets the API ask for it. Its check never fails, so that
// a rollout continues.
func (a *agent) followUpgrade(n *node.Agent) component.Component {
	n.UpgradeWait = Wait(a.finishAfter, a.finish, n.Version)
	finisher := &Finisher{
		Author:   n.Author(),
		History:  n.Past,
		StateDir: n.StateDir,
		Version:  n.Version,
		Nodes: func() []member.State {
			nodes, _ := n.Members.Coordinator.States(member.Report{UpgradeWait: n.UpgradeWait}) // it fails if another node leads
			return nodes
		},
		CheckClock: n.Log.CheckClock,
		Now:        time.Now,
		Logger:     n.Logger,
	}
	n.Members.UpgradeEndsNS = func() int64 {
		if n.Coordinates() {
			return finisher.EndsNS()
		}
		return n.Reporter.UpgradeEndsNS()
	}
	check := func(context.Context) (string, error) {
		view := n.Log.View()
		status := upgrade.Of(view, n.Version)
		text := Describe(status, n.Members.UpgradeEndsNS(), time.Now(), a.finish)
		if !status.Unfinished {
			return text, nil
		}
		if keys := refusedKeys(n); len(keys) > 0 {
			text += "; but " + status.Previous + " refuses the flags and keys " + strings.Join(keys, ", ") + ": give them as environment variables"
		}
		if names := n.Members.OldFollowers.Names(); len(names) > 0 {
			text += "; the finish ends a `varve log follow` of " + strings.Join(names, ", ") + ": upgrade it first"
		}
		return text, nil
	}
	if keys := refusedKeys(n); len(keys) > 0 && upgrade.Of(n.Log.View(), n.Version).Unfinished {
		n.Logger.Warn("the previous release would not start with these settings; give them as environment variables", "keys", keys)
	}
	if !n.Votes {
		return component.Status("upgrade", check)
	}
	return component.Task(finisher.Run, component.Check{Name: "upgrade", Run: check})
}

// refusedKeys returns the settings that would stay after a rollback, and stop the agent. Helm puts the previous flags back.
func refusedKeys(n *node.Agent) []string {
	if n.Orchestrator != nil {
		return nil
	}
	return RefusedKeys(n.GivenKeys)
}

var (
	descUnfinished = metrics.Gauge("upgrade_unfinished",
		"1 while the previous release can take over again, and new features wait; else 0.")
	descEnds = metrics.Gauge("upgrade_finish_timestamp_seconds",
		"When the leader finishes the upgrade. Absent if it has not said so.")
	descOldFollowers = metrics.Gauge("upgrade_old_followers",
		"Programs of another release that follow the whole log at this node, during an upgrade.")
)

func scrape(n *node.Agent, s metrics.Scrape) {
	if n.Kernel == nil { // a recorder
		return
	}
	unfinished := upgrade.Of(s.View, n.Version).Unfinished
	s.SetBool(descUnfinished, unfinished)
	if !unfinished {
		return
	}
	s.Set(descOldFollowers, float64(len(n.Members.OldFollowers.Names())))
	if endsNS := n.Members.UpgradeEndsNS(); endsNS > 0 {
		s.Set(descEnds, float64(endsNS/int64(time.Second)))
	}
}
