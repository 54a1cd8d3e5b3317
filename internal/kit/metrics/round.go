package metrics

import (
	"time"

	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// Round is one attempt to update the kernel's tables to a revision.
type Round struct {
	Revision log.Revision
	// JournalSeq is the sequence number of the newest own fact of the node that the tables include.
	JournalSeq uint64
	// Build is the time to compute the tables. Sync is the time to write the differences; it is 0 if the
	// tables could not be computed.
	Build, Sync time.Duration
	Ended       time.Time
	Tables      *projections.Tables // nil if they could not be computed; valid only during the call
	Stats       dataplane.Stats
	Err         error // why Revision is not in force
	// Overflow says which rows did not fit, if the round has put all others in force.
	Overflow error
}
