package backup

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/node"
)

// Agent registers the line of `varve status` about backups.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Steps:    node.Steps{Serve: addStatus},
		Recorder: node.Steps{Serve: addStatus},
	}
}

func addStatus(_ context.Context, n *node.Agent) error {
	backups := LastBackupFolder(n.StateDir)
	n.API.Provide(backups)
	n.AddStatusLine("backup", func(context.Context) (string, error) {
		_, err := trust.Load(filepath.Join(n.StateDir, member.AuthorityFile))
		if err != nil && n.Members.Admitter.Authority != nil {
			return "", fmt.Errorf("the CA's key cannot be backed up, and the next start will wait for it; put the file back: %w", err)
		}
		known := LastBackupNode{Now: time.Now(), Revision: n.Log.View().Revision(), Votes: n.Votes, Archive: archiveAge(n)}
		return backups.Describe(known), nil
	})
	return nil
}

// archiveAge is for [LastBackupNode].
func archiveAge(n *node.Agent) string {
	if writer, ok := n.Find[*archive.Writer](); ok {
		return writer.Age()
	}
	if n.Archive != "" {
		return "the voters know the age of the archive"
	}
	return ""
}
