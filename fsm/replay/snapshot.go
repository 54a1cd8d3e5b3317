package replay

import (
	"io"
	"sync/atomic"

	"github.com/varve-net/varve/fsm"
)

// snapshotBatches together should fit into the cache of a core.
const snapshotBatches = 4

// ReadSnapshot is [fsm.ReadSnapshot], but reads and decodes the records ahead on another core. The result and the error are the same.
func ReadSnapshot(r io.Reader) (*fsm.State, error) {
	load, err := fsm.BeginSnapshot(r)
	if err != nil {
		return nil, err
	}
	empty, full := make(chan *fsm.SnapshotBatch, snapshotBatches), make(chan *fsm.SnapshotBatch, snapshotBatches)
	for range snapshotBatches {
		empty <- new(fsm.SnapshotBatch)
	}
	var failed atomic.Bool
	go func() {
		defer close(full)
		for last := false; !last && !failed.Load(); {
			b := <-empty
			load.Decode(b)
			last = b.Last()
			full <- b
		}
	}()
	for b := range full { // to the end, so that nobody reads from r after the return
		if err == nil {
			err = load.Add(b)
			failed.Store(err != nil)
		}
		empty <- b
	}
	if err != nil {
		return nil, err
	}
	return load.Finish()
}
