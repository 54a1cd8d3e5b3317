package audit

import (
	"context"
	"sync/atomic"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// Past gives access to the records of a log and to the states that follow from them.
type Past interface {
	// Oldest is the oldest revision whose state can be computed. While all records are kept,
	// it is 0, the empty log.
	Oldest() log.Revision
	Newest() log.Revision
	// Near returns the newest revision up to the given one whose state is cheap to get, or
	// Oldest if there is none.
	Near(at log.Revision) log.Revision
	// View returns the state at a revision from Oldest to Newest.
	View(ctx context.Context, at log.Revision) (fsm.View, error)
	// Read calls fn for each record from first to last, both inclusive, in order. First
	// must be greater than Oldest(). The Event of a record is valid only during the call.
	Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
}

// narrowPast is a Past for a question between two endpoints. It can leave out records of other namespaces.
type narrowPast interface {
	ReadConcerning(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
}

// readConcerning is Past.Read for a caller that skips the records of other namespaces.
func (a *Auditor) readConcerning(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	if narrow, ok := a.Past.(narrowPast); ok {
		return narrow.ReadConcerning(ctx, first, last, fn)
	}
	return a.Past.Read(ctx, first, last, fn)
}

// Auditor answers questions about a Past. It is safe for concurrent use. Keep it for further
// questions: it remembers which addresses services had.
type Auditor struct {
	Past Past
	// KubeProxyNode is as in [verdict.Question].
	KubeProxyNode string
	// DNSNameError is as in [verdict.Question].
	DNSNameError bool

	span        log.Revision // for tests, instead of firstSpan
	plainReplay bool         // for tests: a replay takes no short cuts
	// partBytes replaces maxPartBytes, for tests.
	partBytes int

	frontends   atomic.Pointer[frontendIndex]
	nodeChanges atomic.Pointer[nodeChanges]
	evaluations atomic.Int64 // of the searches and trials; tests limit their number
}
