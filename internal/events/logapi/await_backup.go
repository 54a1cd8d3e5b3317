package logapi

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/log"
)

// AwaitBackup waits until an operator confirms that the state directory is a restored backup. Until then, every other call
// gets the prompt's error. AwaitBackup closes l.
func AwaitBackup(
	ctx context.Context, l net.Listener, auth access.Authenticator, logger *slog.Logger, p epoch.Prompt,
) (epoch.Confirmation, error) {
	why, revision, known := p.Why, p.Head, p.Known
	ctx, done := context.WithCancel(ctx)
	defer done()
	confirmed := make(chan epoch.Confirmation, 1)
	refuse := connect.NewErrorWriter()
	code := connect.CodeFailedPrecondition
	if revision == 0 && known == 0 {
		code = connect.CodeUnavailable
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if refuse.IsSupported(r) {
			_ = refuse.Write(w, r, connect.NewError(code, why)) // it fails only if the caller has gone
			return
		}
		http.Error(w, why.Error(), http.StatusServiceUnavailable)
	})
	mux.Handle(varvev1connect.LogServiceConfirmBackupProcedure, connect.NewUnaryHandler(varvev1connect.LogServiceConfirmBackupProcedure,
		func(ctx context.Context, req *connect.Request[varvev1.ConfirmBackupRequest]) (*connect.Response[varvev1.ConfirmBackupResponse], error) {
			actor := access.ActorFrom(ctx)
			if !actor.MayRestore {
				return nil, connect.NewError(connect.CodePermissionDenied, access.ErrMayNotRestore)
			}
			if known == 0 {
				return nil, connect.NewError(connect.CodeFailedPrecondition, why)
			}
			given := log.Revision(req.Msg.Revision)
			switch {
			case given == revision, given == p.Later && p.Later != 0:
			case p.Later != 0:
				return nil, apierr.Invalid("revision: %d; give %d to take the later events of another node, or %d to drop them",
					given, p.Later, revision)
			default:
				return nil, apierr.Invalid("revision: %d; the log in the state directory ends at revision %d: "+
					"give that revision if you have restored this backup", given, revision)
			}
			select {
			case confirmed <- epoch.Confirmation{By: actor.Name, Revision: given}:
				done() // ends the server after this call is answered
			default:
			}
			return connect.NewResponse(&varvev1.ConfirmBackupResponse{Known: uint64(known)}), nil
		}, middleware.Codecs(), connect.WithReadMaxBytes(middleware.MaxJoinBytes)))
	err := serving.ServeHTTP(ctx, serving.NewHTTP(middleware.PlainContentType(mux), auth, logger), l)
	select {
	case c := <-confirmed:
		return c, err
	default:
		return epoch.Confirmation{}, errors.Join(err, ctx.Err())
	}
}

var errNoBackup = errors.New("there is nothing to confirm: the log is up to date")

// ConfirmBackup implements LogService. If there is something to confirm, AwaitBackup answers this call
// instead.
func (s *Service) ConfirmBackup(
	context.Context, *connect.Request[varvev1.ConfirmBackupRequest],
) (*connect.Response[varvev1.ConfirmBackupResponse], error) {
	return nil, connect.NewError(connect.CodeFailedPrecondition, errNoBackup)
}
