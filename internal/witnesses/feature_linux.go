package witnesses

import (
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the setting of the witness file.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Settings: addSettings,
	}
}

func addSettings(l *setting.List, c *node.Config) {
	l.AtEndOf(setting.History)
	l.Add(&c.WitnessFile, "witness-file", "",
		"also write signed heads of the log to this file, on another disk or machine; when the agent starts, it checks its log against them").
		Recorder().File()
}
