package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"

	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/bugtool"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/server/offline"
	"github.com/varve-net/varve/log/witness"
)

// servedArchive is the server for --log, with what was opened or unpacked for it.
type servedArchive struct {
	*offline.Server

	source     connection.ArchiveSource
	bugReport  *bugtool.Archive // the unpacked archive of `varve bugtool`, or nil
	downloaded *archive.Copy    // the whole log of a cluster's archive, or nil
	reader     *archive.Reader  // reads the parts of a cluster's archive that a question needs; or nil
}

// serveArchive answers the commands that have --log, with the handlers of an agent.
func serveArchive(ctx context.Context, source connection.ArchiveSource) (connection.ArchiveServer, error) {
	a := &servedArchive{source: source}
	if err := a.serve(ctx); err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

func (a *servedArchive) serve(ctx context.Context) (err error) {
	c := offline.Config{
		Path: a.source.Path, Node: a.source.Node, Flows: a.source.Flows, WithoutFlows: a.source.OnlyLog, Logger: slog.New(slog.DiscardHandler),
	}
	if archive.Is(c.Path) {
		err = a.openClusterArchive(ctx, &c)
	} else if info, serr := os.Stat(c.Path); serr == nil && info.Mode().IsRegular() {
		err = a.openBugReport(&c)
	}
	if err != nil {
		return err
	}
	// A replay keeps most of its memory until the end. With fewer garbage collections it takes a fifth less
	// time.
	debug.SetGCPercent(200)
	defer a.source.Busy("opening the log")()
	server, err := offline.Serve(context.Background(), c)
	if err != nil {
		return fmt.Errorf("--log: %w", err)
	}
	a.Server = server
	return nil
}

// openClusterArchive opens the cluster's archive at c.Path, and makes c name it. The default node is the one that wrote it last.
func (a *servedArchive) openClusterArchive(ctx context.Context, c *offline.Config) error {
	from, err := archive.Open(c.Path)
	if err != nil {
		return exit.Usagef("--log: %w", err)
	}
	if a.source.WithFlows {
		c.ArchivedFlows = from.Flows()
	}
	if !a.source.WholeLog {
		a.reader, err = from.OpenReader(ctx)
		if err != nil {
			return fmt.Errorf("--log: %w", err)
		}
		a.source.Warn(a.reader.Warnings()...)
		c.ArchivedLog, c.Node = a.reader, cmp.Or(c.Node, a.reader.Node)
		return nil
	}
	done := a.source.Busy("downloading the archive")
	a.downloaded, err = from.Download(ctx)
	done()
	if err != nil {
		return fmt.Errorf("--log: %w", err)
	}
	for _, err := range a.downloaded.Damage {
		a.source.Warn(err.Error())
	}
	a.source.Warn(a.downloaded.Notes...)
	c.Path, c.Node = a.downloaded.Dir, cmp.Or(c.Node, a.downloaded.Node)
	return nil
}

// openBugReport unpacks the file at c.Path if it is an archive of `varve bugtool`, and makes c name its log and its flows.
func (a *servedArchive) openBugReport(c *offline.Config) (err error) {
	a.bugReport, err = bugtool.Open(c.Path)
	if err != nil {
		return fmt.Errorf("--log: %w", err)
	}
	if a.bugReport != nil {
		c.Path, c.Flows = a.bugReport.Log, cmp.Or(c.Flows, a.bugReport.Flows)
	}
	return nil
}

// Download implements [connection.ArchiveServer].
func (a *servedArchive) Download() *connection.Download {
	if a.downloaded == nil {
		return nil
	}
	return &connection.Download{Heads: a.downloaded.Heads, Damage: a.downloaded.Damage, Abandoned: a.downloaded.Abandoned}
}

// NewestHead implements [connection.ArchiveServer].
func (a *servedArchive) NewestHead(ctx context.Context) (*witness.Head, error) {
	if a.reader == nil {
		return nil, nil
	}
	return a.reader.SignedHead(ctx)
}

// Close stops the server, and deletes what was downloaded or unpacked.
func (a *servedArchive) Close() (err error) {
	if a.Server != nil {
		err = a.Server.Close()
	}
	if a.reader != nil {
		a.source.Warn(a.reader.Warnings()...)
		err = errors.Join(err, a.reader.Close())
	}
	if a.downloaded != nil {
		err = errors.Join(err, a.downloaded.Close())
	}
	if a.bugReport != nil {
		err = errors.Join(err, a.bugReport.Close())
	}
	return err
}
