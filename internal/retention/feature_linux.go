package retention

import (
	"cmp"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings of the history, its checkpoints and snapshots.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Settings: addSettings,
		Check:    checkSettings,
	}
}

const (
	defaultSnapshotThreshold = 32768
	defaultCheckpointEvents  = 65536
)

func addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.History)
	l.Group("history", "of the log, on each node")
	l.Add(&c.HistoryMaxAge, "history-max-age", 0, "delete events that are older than this from the history (0: keep them)").
		Helm("history.maxAge").Example("720h").Recorder()
	l.Add(&c.HistoryMaxBytes, "history-max-bytes", DefaultHistoryMaxBytes,
		"delete the oldest events when the history is larger than this `size`, in bytes or such as 10GiB "+
			"(0: no limit; -1: 10 GiB or a tenth of the disk, whichever is less; a history that an older version began has no limit)").
		Helm("history.maxBytes").Example(21474836480).Schema(setting.IsSize + ", minimum: -1").Recorder()
	l.Add(&c.SnapshotThreshold, "snapshot-threshold", defaultSnapshotThreshold,
		"events between two snapshots of the state; the agent's start replays the events after the last one").
		ExtraConfig(setting.IsCount)
	l.Add(&c.TrailingLogs, "raft-trailing-logs", 0, "for tests: how many entries from before a snapshot Raft keeps at most (0: 65536)").
		NoValue("only tests need it").Hidden()
	l.Add(&c.CheckpointEvents, "checkpoint-events", defaultCheckpointEvents,
		"events between two checkpoints of the history, from which the past is replayed").
		ExtraConfig(setting.IsCount)
}

func checkSettings(c *node.Config, p *setting.Problems) {
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, defaultSnapshotThreshold)
	c.CheckpointEvents = cmp.Or(c.CheckpointEvents, defaultCheckpointEvents)
	p.Refuse(c.HistoryMaxAge < 0, "history-max-age: %s; give how long events are kept, or 0 for ever", c.HistoryMaxAge)
	p.Refuse(c.HistoryMaxBytes < DefaultHistoryMaxBytes,
		"history-max-bytes: %d; give a number of bytes, 0 for no limit, or %d for the default",
		c.HistoryMaxBytes, DefaultHistoryMaxBytes)
}
