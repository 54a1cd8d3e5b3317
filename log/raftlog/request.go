package raftlog

import (
	"context"
	"sync"
	"time"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// request is one call of Append: events that are proposed together.
type request struct {
	ctx    context.Context
	events [][]byte
	each   bool        // each event is a group; otherwise all are one group
	size   int         // size of the events in a batch
	answer chan answer // capacity 1; gets exactly one answer, unless ctx ends
	// forwarded is set if the request came from another node. Then it is committed here or
	// not at all.
	forwarded bool
	queued    time.Time // since when it waits for Config.Forward
	// needsAdmit is set if Config.Admit has not seen the events, because this server was not the leader.
	needsAdmit bool
	doubt      *doubt // nil unless its entry may have been committed

	buffer []byte // the encoded events one after the other
}

type answer struct {
	results []log.Result
	err     error
}

// requestPool contains requests whose answer was received, so that nothing refers to them
// any more.
var requestPool = sync.Pool{New: func() any { return &request{answer: make(chan answer, 1)} }}

func newRequest(ctx context.Context) *request {
	r := requestPool.Get().(*request)
	r.ctx = ctx
	return r
}

// maxReuse is the largest buffer that a request keeps for the next one.
const maxReuse = 4096

// recycle makes the memory of a request available for another one. Call it only after the
// answer was received.
func (r *request) recycle() {
	if cap(r.buffer) > maxReuse {
		return
	}
	*r = request{events: r.events[:0], answer: r.answer, buffer: r.buffer[:0]}
	requestPool.Put(r)
}

// add encodes one more event.
func (r *request) add(e *eventpb.Event) error {
	start := len(r.buffer)
	b, err := log.AppendEvent(r.buffer, e)
	if err != nil {
		return err
	}
	r.buffer = b
	// If append has moved the buffer, the earlier events stay in the old one.
	r.events = append(r.events, b[start:len(b):len(b)])
	r.size += len(b) - start + log.BatchEventOverhead
	return nil
}
