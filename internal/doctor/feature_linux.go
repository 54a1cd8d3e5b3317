package doctor

import (
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
)

// Agent registers the parts that repeat the checks of `varve doctor`, and look for what other networks have left.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Steps: node.Steps{Host: hostParts},
	}
}

func hostParts(n *node.Agent) []component.Component {
	needs := func() Config { return RunningNeeds(&n.Config, n.Log.View()) }
	machine, networks := &Watcher{Config: needs}, &NetworkWatcher{Config: needs}
	return []component.Component{
		component.Task(machine.Run, component.Check{Name: "machine", Run: machine.Check}),
		component.Task(networks.Run, component.Check{Name: CheckOtherNetworks, Run: networks.Check}),
	}
}
