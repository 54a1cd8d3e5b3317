package stream

import (
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

const (
	subjectRecords = "varve.log.records"
	subjectHead    = "varve.log.head"
	subjectsLog    = "varve.log.*"
	prefixAsk      = "varve.ask."
	prefixTo       = "varve.to."

	askHead  = "head"
	askRead  = "read"
	askState = "state"
)

// Head is the newest revision of a voter's log, with digests of the state.
type Head struct {
	Revision log.Revision `json:"revision"`
	Chain    log.Hash     `json:"chain"`
	// Digest is the digest of the whole state (fsm.View.Digest). Tables has the hash of each table by name
	// (fsm.View.TableHashes). It only says where states differ, and is empty for a large one.
	Digest log.Hash            `json:"digest"`
	Tables map[string]log.Hash `json:"tables"`
}

// newestHead encodes the newest head once for all followers.
type newestHead struct {
	mu       sync.Mutex
	revision log.Revision
	encoded  []byte
}

func (n *newestHead) encode(view fsm.View) []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.encoded != nil && n.revision == view.Revision() {
		return n.encoded
	}
	h := Head{Revision: view.Revision(), Chain: view.Chain(), Digest: view.Digest(), Tables: map[string]log.Hash{}}
	if names := fsm.TableNames(); view.Len() <= mostHashedRows {
		for i, hash := range view.TableHashes() {
			h.Tables[names[i]] = hash
		}
	}
	b, err := json.Marshal(h)
	if err != nil {
		panic(err) // cannot happen: it has only numbers and hashes
	}
	n.revision, n.encoded = h.Revision, b
	return b
}

// mostHashedRows limits what a head reads each second.
const mostHashedRows = 20_000

// readRequest asks for records. The answer has as many as fit into a message. It has none if the first one
// does not exist yet.
type readRequest struct {
	First log.Revision `json:"first"`
	Last  log.Revision `json:"last"`
}

// stateRequest asks for the newest state, or for the oldest one that the voter has. Later requests ask for
// the next pieces of the same state. A state is the output of fsm.View.WriteSnapshot, compressed with zstd.
type stateRequest struct {
	Oldest   bool         `json:"oldest,omitempty"`
	Revision log.Revision `json:"revision,omitempty"` // together with an offset: the state whose next piece is wanted
	Offset   int          `json:"offset,omitempty"`
}

// Headers of answers.
const (
	headerRevision = "Varve-Revision" // of the state
	headerSize     = "Varve-Size"     // of all its pieces together
	headerError    = "Varve-Error"    // a code in refusals, or any text
)

var (
	errBusy = errors.New("the voter is busy with other followers")
	errGone = errors.New("the voter does not have this state any more")
	errLost = &log.CorruptError{What: "the voter's history lacks the record, or the one before it"}
)

// refusals has the errors with a code, so that followers can distinguish them.
var refusals = map[string]error{"busy": errBusy, "gone": errGone, "compacted": log.ErrCompacted, "missing": errLost}

// refusal returns the answer for an error.
func refusal(err error) *nats.Msg {
	m := nats.NewMsg("")
	m.Header.Set(headerError, err.Error())
	for code, known := range refusals {
		if errors.Is(err, known) {
			m.Header.Set(headerError, code)
		}
	}
	return m
}

// refused returns the error in an answer.
func refused(m *nats.Msg) error {
	text := m.Header.Get(headerError)
	if text == "" {
		return nil
	}
	if known, ok := refusals[text]; ok {
		return known
	}
	return fmt.Errorf("the voter answered: %s", text)
}
