package events

import (
	"time"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/part"
)

// Agent registers the part that corrects the log's time.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Steps:    node.Steps{Member: correctTime},
		Recorder: node.Steps{Member: correctTime},
	}
}

func correctTime(n *node.Agent) []part.Part {
	corrector := &TimeCorrector{
		Author: n.Author(), History: n.Past, Now: time.Now, Logger: n.Logger,
		Trusted: func() bool { return n.Coordinates() && n.Log.CheckClock() == nil },
	}
	return []part.Part{part.If(n.Votes, part.Task(corrector.Run))}
}
