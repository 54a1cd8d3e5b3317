package access

import (
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the groups that may use the socket, and the metric of users' certificates.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Settings: addSettings,
		Metrics:  func(m *metrics.Metrics) { m.Declare(descCertificateExpiry) },
		Scrape:   scrape,
	}
}

const noGroups = "the image has no groups"

func addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Access)
	l.Add(&c.Group, "group", "varve", "members of this group may use the socket like root; empty: only root").NoValue(noGroups)
	l.Add(&c.ReaderGroup, "reader-group", "varve-reader",
		"members of this group may read everything and change nothing; empty: nobody").
		NoValue(noGroups)
	l.Add(&c.RestoreGroup, "restore-group", "",
		"members of this group may restore snapshots like root; they must also be in --group; empty: only root").
		NoValue(noGroups)
}
