package flows

import "context"

// Recording is the flow record of a node, for example a *Store.
type Recording interface {
	Read(ctx context.Context, fromNS, toNS int64, flow func(*Flow) error, gap func(Gap) error) error
}

// Archived is what a cluster's archive has of one node's flows.
type Archived struct {
	Recording
	WithLate     Recording // the same flows, and the rows with a Count of 0
	FromNS, ToNS int64     // the period of the flows; both are 0 if there are none
	Copied       bool      // the flows are the voters' copies, and in no archive
}

// OpenArchived opens those archived flows of a node whose summaries begin before a time. They may end after it.
type OpenArchived func(ctx context.Context, node string, beforeNS int64) (Archived, error)
