package doctor

import (
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/part"
)

// Agent registers the parts that repeat the checks of `varve doctor`, and look for what other networks have left.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Steps: node.Steps{Host: hostParts},
	}
}

func hostParts(n *node.Agent) []part.Part {
	needs := func() Config { return RunningNeeds(&n.Config, n.Log.View()) }
	machine, networks := &Watcher{Config: needs}, &NetworkWatcher{Config: needs}
	return []part.Part{
		part.Task(machine.Run, part.Check{Name: "machine", Run: machine.Check}),
		part.Task(networks.Run, part.Check{Name: CheckOtherNetworks, Run: networks.Check}),
	}
}
