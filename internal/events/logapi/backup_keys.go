package logapi

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
)

// BackupKeys implements LogService.
func (s *Service) BackupKeys(
	ctx context.Context, _ *connect.Request[varvev1.BackupKeysRequest],
) (*connect.Response[varvev1.BackupKeysResponse], error) {
	actor, m := access.ActorFrom(ctx), s.Members
	if !actor.MayRestore {
		return nil, access.Denied("only those who may restore get the keys: run as root, " +
			"join the group that the agent's --restore-group names, or call with a certificate of a restorer")
	}
	if m == nil || m.Coordinator == nil || m.Rotator == nil {
		return nil, apierr.FailedPrecondition("only voters have the key of the CA; make the backup at one of them, see `varve node list`")
	}
	out := &varvev1.BackupKeysResponse{ServerId: m.Self}
	for _, name := range epoch.KeyFiles {
		content, err := os.ReadFile(filepath.Join(m.Rotator.StateDir, name))
		if errors.Is(err, fs.ErrNotExist) && filepath.Ext(name) == ".key" {
			continue // a node runs also without a key for signing heads
		}
		if err != nil {
			return nil, connect.NewError(connect.CodeInternal, err)
		}
		out.Files = append(out.Files, &varvev1.KeyFile{Name: name, Content: content})
	}
	s.Logger.Warn("the keys of this node and of the cluster's CA were copied for a backup", "by", actor.Name)
	return connect.NewResponse(out), nil
}
