package events

import (
	"time"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
)

// Agent registers the part that corrects the log's time.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Steps:    node.Steps{Member: correctTime},
		Recorder: node.Steps{Member: correctTime},
	}
}

func correctTime(n *node.Agent) []component.Component {
	corrector := &TimeCorrector{
		Author: n.Author(), History: n.Past, Now: time.Now, Logger: n.Logger,
		Trusted: func() bool { return n.Coordinates() && n.Log.CheckClock() == nil },
	}
	return []component.Component{component.If(n.Votes, component.Task(corrector.Run))}
}
