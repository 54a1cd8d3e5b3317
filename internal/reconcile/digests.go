package reconcile

import (
	"context"
	"errors"
	"log/slog"

	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/x/offload"
)

// maxWaitingDigests is how many digests may wait for a disk that hangs. Their files keep about as many.
const maxWaitingDigests = 32768

// Digests records which tables were in force. It does not wait for a disk that hangs.
type Digests struct {
	files  *digestlog.Recorder
	writes offload.Queue
	logger *slog.Logger
}

// OpenDigests opens the record in a state directory.
func OpenDigests(stateDir string, logger *slog.Logger) (*Digests, error) {
	files, err := digestlog.Open(stateDir)
	if err != nil {
		return nil, err
	}
	return &Digests{files: files, logger: logger}, nil
}

// Record is for [Config.Record].
func (d *Digests) Record(r digestlog.Record) {
	const failed = "the digest of the tables in force could not be recorded for audits"
	if waiting, _ := d.writes.Backlog(); waiting >= maxWaitingDigests {
		d.logger.Warn(failed, "revision", r.Revision, "error", "the disk does not answer")
		return
	}
	d.writes.Do(1, func() {
		if err := d.files.Add(r); err != nil {
			d.logger.Warn(failed, "revision", r.Revision, "error", err)
		}
	})
}

// All returns what was written.
func (d *Digests) All() ([]digestlog.Record, error) { return d.files.All() }

// Close writes what is waiting, and closes the files.
func (d *Digests) Close() error {
	return errors.Join(d.writes.Flush(context.Background()), d.files.Close())
}
