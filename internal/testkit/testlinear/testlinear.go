// Package testlinear checks the answers to appends that ran at the same time (linearizability). They must fit
// to a single log, in which each append happened at one moment between its call and its answer.
package testlinear

import (
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/varve-net/varve/log"
)

// Write is an append that expects a stream to be at a revision, or a read of the stream's revision.
type Write struct {
	Stream   string
	Read     bool
	Expected log.Revision
}

// Wrote is the answer: the revision of the stream. If the append succeeded, that is its own revision.
type Wrote struct {
	Applied  bool
	Revision log.Revision
}

// Operation returns a call with its answer. All times must be measured from the same moment.
func Operation(client int, in Write, called time.Duration, out Wrote, answered time.Duration) porcupine.Operation {
	return porcupine.Operation{ClientId: client, Input: in, Call: int64(called), Output: out, Return: int64(answered)}
}

// model describes the expected behaviour: all servers together act like one, which handles one write after
// the other.
var model = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		streams := map[string][]porcupine.Operation{}
		for _, op := range history {
			name := op.Input.(Write).Stream
			streams[name] = append(streams[name], op)
		}
		var out [][]porcupine.Operation
		for _, ops := range streams {
			out = append(out, ops)
		}
		return out
	},
	Init: func() any { return log.Revision(0) },
	Step: func(state, input, output any) (bool, any) {
		at, in, out := state.(log.Revision), input.(Write), output.(Wrote)
		if out.Applied {
			return in.Expected == at && out.Revision > at, out.Revision
		}
		return out.Revision == at && (in.Read || in.Expected != at), at
	},
}

// patience is how long the check may take. Its time grows fast with the number of clients.
const patience = time.Minute

// Check returns porcupine.Ok if the history fits to a single log.
func Check(history []porcupine.Operation) porcupine.CheckResult {
	return porcupine.CheckOperationsTimeout(model, history, patience)
}
