package events

import (
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/backup"
	"github.com/varve-net/varve/internal/events/logapi"
	"github.com/varve-net/varve/internal/events/logcmd"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/witnesses"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Routes adds the service for the log.
func (Feature) Routes(a *feature.API) {
	backups, _ := a.Find[backup.LastBackupFolder]()
	s := &logapi.Service{
		Cluster:       a.Cluster,
		Node:          a.Node,
		Version:       a.Info.Version,
		Archive:       a.Archive,
		FetchPatience: logapi.FetchPatience,
		Backups:       backups,
		Log:           a.Log,
		Past:          a.Past,
		Signer:        a.Signer,
		Members:       a.Members,
		States:        a.States,
		Writer:        a.Writer,
		Fit:           a.Fit,
		Witnesses:     a.Use[*witnesses.Checker](),
		Files:         a.Files,
		Logger:        a.Logger,
	}
	path, handler := varvev1connect.NewLogServiceHandler(s, a.Options)
	a.Handle(path, logapi.FlushOnRequest(handler))
	a.Provide(s)
}

// Commands adds `varve log`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionUses, logcmd.Log(c.Conn, c.Out))
}
