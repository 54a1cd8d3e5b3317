package logapi

import (
	"context"
	"strings"
	"time"
	"unicode"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/log"
)

// maxPlaceBytes limits the place of a backup.
const maxPlaceBytes = 1024

// RecordBackup implements LogService.
func (s *Service) RecordBackup(
	_ context.Context, req *connect.Request[varvev1.RecordBackupRequest],
) (*connect.Response[varvev1.RecordBackupResponse], error) {
	if s.Backups == "" {
		return nil, apierr.FailedPrecondition("this server has no state directory that could record a backup")
	}
	if place := req.Msg.Place; len(place) > maxPlaceBytes || strings.ContainsFunc(place, unicode.IsControl) {
		return nil, apierr.Invalid("place: give one line of at most %d bytes", maxPlaceBytes)
	}
	s.recordingBackup.Lock()
	defer s.recordingBackup.Unlock()
	made := backup.Last{Time: time.Now(), Revision: log.Revision(req.Msg.Revision), Place: req.Msg.Place, Keys: req.Msg.Keys}
	if err := s.Backups.Save(made); err != nil {
		return nil, connect.NewError(connect.CodeInternal, err)
	}
	return connect.NewResponse(&varvev1.RecordBackupResponse{}), nil
}
