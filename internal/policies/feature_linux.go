package policies

import (
	"cmp"
	"context"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
)

// Agent registers the settings of policy, the part that gives them to the log, and the one that follows groups.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    checkSettings,
		Steps: node.Steps{
			Fill:    a.fill,
			Journal: func(n *node.Agent) []component.Component { return []component.Component{SettingsKeeper(n)} },
			Member:  func(n *node.Agent) []component.Component { return []component.Component{a.followGroups(n)} },
		},
		Recorder: node.Steps{Fill: a.fill},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	peers          peerFlags
	groupsFile     string
	groupsInterval time.Duration
}

// SettingsKeeper returns the part that gives the log this node's settings for all policies, while it leads.
func SettingsKeeper(n *node.Agent) *PolicySettingsKeeper {
	own, _ := fsm.NewPolicySettings(n.Cluster, n.PolicySettings) // Normalize has checked them
	return &PolicySettingsKeeper{Own: own, Author: n.Author(), Leads: n.Leads, Logger: n.Logger}
}

// followGroups returns the part that updates the log's groups of machines while this node is the leader.
func (a *agent) followGroups(n *node.Agent) component.Component {
	aws := &AWS{Every: a.groupsInterval}
	check := func(context.Context) (string, error) {
		text, err := checkGroups(n.Log.View())
		if limited := aws.Limited(); limited != nil {
			text += ", but " + limited.Error()
		}
		return text + missingCIDRGroups(n.Log.View()), cmp.Or(aws.CredentialsErr(), err)
	}
	if !n.Votes {
		return component.Status("groups", check)
	}
	f := &GroupFollower{Log: n.Log, Cluster: n.Cluster, Node: n.Node, AWS: aws, IsLeader: n.Coordinates, Logger: n.Logger}
	if a.groupsFile != "" {
		f.File = GroupFile{Path: a.groupsFile}
	}
	return component.Task(f.Run, component.Check{Name: "groups", Run: check})
}
