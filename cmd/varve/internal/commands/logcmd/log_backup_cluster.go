package logcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/durable"
	"github.com/varve-net/varve/internal/feature/epoch"
)

// copyKeys puts the keys of the node with this server id into the new backup, if the user has asked for them.
func (b *backup) copyKeys(ctx context.Context, server string) error {
	if !b.withKeys {
		return nil
	}
	keys, err := b.agent.Log.BackupKeys(ctx, connect.NewRequest(&varvev1.BackupKeysRequest{}))
	switch {
	case err != nil:
		return fmt.Errorf("--with-keys: %w", err)
	case keys.Msg.ServerId != server: // a worker has sent the client to a voter
		return errors.New("--with-keys: only voters have the key of the CA; make the backup at one of them, see `varve node list`")
	}
	dir := filepath.Join(b.work, epoch.KeysDir)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for _, f := range keys.Msg.Files {
		if !slices.Contains(epoch.KeyFiles, f.Name) {
			return fmt.Errorf("--with-keys: the agent has a file %q that this version does not know; upgrade this command", f.Name)
		}
		if err := durable.Replace(filepath.Join(dir, f.Name), 0o600, func(w io.Writer) error {
			_, err := w.Write(f.Content)
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// voters returns the voters of the agent's cluster, or nil if every node that may vote must count as one.
func (b *backup) voters(ctx context.Context, view fsm.View) (voters []epoch.Voter, _ error) {
	status, err := b.agent.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil || status.Msg.Partial {
		return nil, err
	}
	for _, n := range status.Msg.Nodes {
		if n.Role == member.RoleWorker {
			continue
		}
		known, ok := view.Node(n.Name)
		if !ok { // it has just joined
			return nil, nil
		}
		voters = append(voters, epoch.Voter{Name: n.Name, ID: known.ServerID, Address: n.Address})
	}
	if len(voters) == 1 && !b.withKeys { // the copy cannot ask whether other nodes have got votes since
		return nil, nil
	}
	return voters, nil
}
