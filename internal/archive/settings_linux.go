package archive

import (
	"cmp"
	"time"

	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.History)
	l.Group("archive", "a copy of the log that outlives all nodes; see docs/log/archive.md")
	l.Add(&c.Archive, "archive", "", "keep a copy of the log at s3://BUCKET/PREFIX[?addressing=virtual|path] "+
		"or in a folder that all nodes share; a cluster that starts from nothing continues it").
		Helm("archive.url").Comment("s3://BUCKET/PREFIX[?addressing=auto|virtual|path], or the path of a folder that all nodes have mounted").
		Example("/mnt/archive").Schema(`pattern: "^(/.*|s3://.+)?$"`).Recorder()
	l.Value("archive.claimName", `""`,
		"for a folder: a ReadWriteMany claim to mount at url, instead of the nodes' folder; agents cannot start without it").
		Needs("archive.url=/...")
	l.Add(&c.ArchiveInterval, "archive-interval", DefaultInterval, "how often the leader copies new events to the archive").
		Helm("archive.interval").Comment("how often new events are copied; at most 10s").Example("1s").Needs("archive.url=...").Recorder()
	l.Add(&a.flowsMaxAge, "archive-flows-max-age", DefaultFlowsMaxAge,
		"how long the archive keeps summaries of each node's flows; 0: the voters keep them instead").
		Helm("archive.flowsMaxAge").Comment("how long summaries of flows are kept; 0s: no flows are archived").
		Example("24h").Needs("archive.url=...").Recorder()
	l.Add(&a.parquet, "archive-parquet", false, "also keep events and flows in the archive as Parquet tables, for SQL engines").
		Helm("archive.parquet").Example(true).Needs("archive.url=...").Recorder()
}

func (a *agent) checkSettings(c *node.Config, p *setting.Problems) {
	c.ArchiveInterval = cmp.Or(c.ArchiveInterval, DefaultInterval)
	if c.Archive != "" {
		err := Check(c.Archive)
		p.Refuse(err != nil, "archive: %w", err)
	}
	p.Refuse(a.parquet && c.Archive == "", "archive-parquet: it has no effect; also give archive, such as s3://BUCKET/PREFIX")
	p.Refuse(a.flowsMaxAge < 0, "archive-flows-max-age: %s; give a time such as 720h, or 0 to archive no flows", a.flowsMaxAge)
	p.Refuse(c.ArchiveInterval < 100*time.Millisecond || c.ArchiveInterval > DefaultInterval,
		"archive-interval: %s; give 100ms to %s",
		c.ArchiveInterval, DefaultInterval)
}
