package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/fileargs"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

// copyKeys puts the keys of the node with this server id into the new backup, if the user has asked for them. Otherwise
// the new backup keeps those of the old one.
func (b *backup) copyKeys(ctx context.Context, server string) error {
	if !b.withKeys {
		return b.keepKeys(server)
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
	if err := errors.Join(fileargs.CheckCertificates(dir, true), fileargs.CheckSigningKey(dir, nil)); err != nil {
		return exit.Nof("--with-keys: a key in the node's state directory is damaged, so the backup stays as it was; "+
			"copy the file back from the backup's folder keys, or from another voter: %w", err)
	}
	return nil
}

// keepKeys links the keys of the old backup into the new one.
func (b *backup) keepKeys(server string) error {
	old, next := filepath.Join(b.dir, epoch.KeysDir), filepath.Join(b.work, epoch.KeysDir)
	names := slices.DeleteFunc(slices.Clone(epoch.KeyFiles), func(name string) bool {
		_, err := os.Stat(filepath.Join(old, name))
		return errors.Is(err, fs.ErrNotExist)
	})
	if len(names) == 0 {
		return nil
	}
	owner, err := cluster.LoadIdentity(b.dir)
	if err != nil {
		return err
	}
	if owner.ServerID != server {
		return exit.Nof("%s: has the keys of node %s; give --with-keys to replace them, or choose another directory", b.dir, owner.Node)
	}
	err = os.Mkdir(next, 0o700)
	for _, name := range names {
		err = cmp.Or(err, os.Link(filepath.Join(old, name), filepath.Join(next, name)))
	}
	if err != nil {
		return fmt.Errorf("%s has keys that this user cannot keep; run the command as their owner: %w", b.dir, err)
	}
	fmt.Fprintf(b.out.Stderr, "the backup keeps its earlier keys; --with-keys renews them, and deleting %s removes them\n", old)
	return nil
}

// hasKeys reports whether the new backup has keys.
func (b *backup) hasKeys() bool { return fileargs.Exists(filepath.Join(b.work, epoch.KeysDir)) }

// report tells the node of a complete backup. A reader may not, and neither a file nor an older agent can take it.
func (b *backup) report(ctx context.Context, head log.Revision) {
	host, _ := os.Hostname()      // the place is only for people
	dir, _ := filepath.Abs(b.dir) // the same
	request := &varvev1.RecordBackupRequest{Place: human.Printable(host + ":" + dir), Revision: uint64(head), Keys: b.withKeys}
	_, err := b.agent.Log.RecordBackup(ctx, connect.NewRequest(request))
	expected := []connect.Code{connect.CodePermissionDenied, connect.CodeFailedPrecondition, connect.CodeUnimplemented}
	if err != nil && !slices.Contains(expected, connect.CodeOf(err)) {
		b.out.Warn("`varve status` will not show this backup: " + err.Error())
	}
}

// hasVote reports whether the agent's node is a voter now.
func (b *backup) hasVote(ctx context.Context) (bool, error) {
	status, err := b.agent.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	return err == nil && status.Msg.Votes, err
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
	if len(voters) == 1 && !b.hasKeys() { // the copy cannot ask whether other nodes have got votes since
		return nil, nil
	}
	return voters, nil
}
