package cli

import (
	"context"
	"log/slog"

	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/server/offline"
)

// serveArchive answers the commands that have --log, with the handlers of an agent.
func serveArchive(ctx context.Context, source connection.ArchiveSource) (connection.ArchiveServer, error) {
	server, err := offline.Serve(ctx, offline.Config{
		Path:          source.Path,
		Node:          source.Node,
		Flows:         source.Flows,
		WithoutFlows:  source.WithoutFlows,
		ArchivedLog:   source.ArchivedLog,
		ArchivedFlows: source.ArchivedFlows,
		Logger:        slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}
	return server, nil
}
