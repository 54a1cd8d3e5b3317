package agent

import (
	"context"
	"path/filepath"

	"github.com/varve-net/varve/internal/jetstream"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/log"
)

// openFeed adds the part with which a voter sends the log to JetStream while it leads. It returns nil on other nodes.
// It must follow openArchive, because both hold back retention.
func (n node) openFeed() *jetstream.Feed {
	if n.JetStream == "" {
		return nil
	}
	if !n.votes {
		n.parts.Add(part.Status(jetstream.CheckName, func(context.Context) (string, error) {
			return "the voters send the log; `varve cluster status` shows their problems", nil
		}))
		return nil
	}
	feed := jetstream.New(jetstream.Config{
		URLs: n.JetStream, Credentials: n.JetStreamCredentials, Subject: n.JetStreamSubject, Cluster: n.Cluster, Node: n.Node,
		File: filepath.Join(n.StateDir, "jetstream.json"), Log: n.log, Past: n.past, Leads: n.leads, Logger: n.Logger,
		Fetching: func() bool { return len(n.log.History().Awaited()) > 0 },
	})
	archived := n.keeper.Archived
	n.keeper.Archived = func() log.Revision {
		if archived == nil {
			return feed.Fed()
		}
		return min(archived(), feed.Fed())
	}
	n.parts.Add(feed)
	return feed
}
