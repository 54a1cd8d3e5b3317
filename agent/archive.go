package agent

import (
	"context"

	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/server"
)

// checkArchive is the name of the archive's check.
const checkArchive = "archive"

// openArchive starts the task with which a voter copies the log to the archive while it leads.
func (n *node) openArchive(context.Context) error {
	if n.Archive == "" || !n.votes {
		return nil
	}
	a, err := archive.Open(n.Archive)
	if err != nil {
		return err
	}
	n.archive = &archive.Writer{
		Archive: a, Node: n.Node, Past: n.past, View: n.log.View, Head: n.heads.Head, Interval: n.ArchiveInterval, Logger: n.Logger,
		Leads: func() bool { leader, _ := n.log.Leader(); return leader == n.identity.ServerID },
	}
	n.keeper.Archived = n.archive.Copied
	n.onRunNoError(n.archive.Run)
	return nil
}

func (n *node) archiveCheck() server.Check {
	if n.archive == nil {
		return server.Check{Name: checkArchive, Run: func(context.Context) (string, error) {
			return "the voters copy the log; `varve cluster status` shows their problems", nil
		}}
	}
	return server.Check{Name: checkArchive, Run: n.archive.Check}
}
