package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/x/owned"
)

const flowsFolder = "flows"

// addSummaries copies the node's summaries of flows. The log matters more, so a failure is only a warning, and the backup
// keeps the summaries that it had.
func (b *backup) addSummaries(ctx context.Context) error {
	old, next := filepath.Join(b.dir, flowsFolder), filepath.Join(b.work, flowsFolder)
	have := map[string]int64{}
	entries, _ := os.ReadDir(old) // a new backup has none
	for _, e := range entries {
		if info, err := e.Info(); err == nil && owned.Backup.Has(flowsFolder+"/"+e.Name()) {
			have[e.Name()] = info.Size()
		}
	}
	if err := os.Mkdir(next, 0o750); err != nil {
		return err
	}
	err := b.copySummaries(ctx, have, old, next)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if connect.CodeOf(err) != connect.CodeFailedPrecondition { // it records none
		b.out.Warn("the backup has no new summaries of flows: " + err.Error())
	}
	err = errors.Join(os.RemoveAll(next), os.Mkdir(next, 0o750))
	for name := range have {
		err = errors.Join(err, os.Link(filepath.Join(old, name), filepath.Join(next, name)))
	}
	return err
}

func (b *backup) copySummaries(ctx context.Context, have map[string]int64, old, next string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := b.agent.Flows.Export(ctx, connect.NewRequest(&varvev1.ExportFlowsRequest{Summaries: true, HaveBytes: have}))
	if err != nil {
		return err
	}
	return calls.Receive(ctx, stream, false, func(c *varvev1.ExportChunk) error {
		path := filepath.Join(next, c.File)
		switch {
		case !owned.Backup.Has(flowsFolder + "/" + c.File):
			return fmt.Errorf("the agent names the file %q", c.File)
		case len(c.Data) == 0:
			return os.Link(filepath.Join(old, c.File), path)
		}
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o640)
		if err != nil {
			return err
		}
		_, err = sparingWriter{b, f}.Write(c.Data)
		return errors.Join(err, f.Sync(), f.Close())
	})
}
