package stream

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

const (
	// stateFresh is how old a state may be when a new follower gets it. The follower then reads the newer
	// records. stateKept is how long a state is kept after the last request for a piece of it.
	stateFresh = 5 * time.Second
	stateKept  = 15 * time.Second
)

// stateCache encodes a state once for all followers that ask for it within seconds.
type stateCache struct {
	log  Log
	mu   sync.Mutex
	kept []*encodedState
}

type encodedState struct {
	revision   log.Revision
	oldest     bool
	data       []byte
	made, used time.Time
}

// get returns the encoded state for a request.
func (s *stateCache) get(q stateRequest) (*encodedState, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	var found *encodedState
	kept := s.kept[:0]
	for _, e := range s.kept {
		if now.Sub(e.used) > stateKept {
			continue
		}
		kept = append(kept, e)
		if e.oldest == q.Oldest && (q.Offset > 0 && e.revision == q.Revision || q.Offset == 0 && now.Sub(e.made) < stateFresh) {
			found = e
		}
	}
	clear(s.kept[len(kept):])
	s.kept = kept
	switch {
	case q.Offset < 0:
		return nil, fmt.Errorf("offset %d: is negative", q.Offset)
	case found == nil && q.Offset > 0:
		return nil, errGone
	case found == nil:
		var err error
		if found, err = s.encode(q.Oldest); err != nil {
			return nil, err
		}
		now = time.Now() // on a busy voter, encoding may take longer than stateFresh
		found.made = now
		s.kept = append(s.kept, found)
	case q.Offset > len(found.data):
		return nil, fmt.Errorf("offset %d of a state of %d bytes", q.Offset, len(found.data))
	}
	found.used = now
	return found, nil
}

func (s *stateCache) encode(oldest bool) (*encodedState, error) {
	view := s.log.View()
	e := &encodedState{revision: view.Revision(), oldest: oldest}
	write := view.WriteSnapshot
	if oldest {
		e.revision, write = s.oldest(view.Cluster())
	}
	var b bytes.Buffer
	z, err := zstd.NewWriter(&b, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	if err := errors.Join(write(z), z.Close()); err != nil {
		return nil, err
	}
	e.data = b.Bytes()
	return e, nil
}

// oldest returns the oldest state after which the log has all records: the empty state, or the first
// checkpoint.
func (s *stateCache) oldest(cluster string) (log.Revision, func(io.Writer) error) {
	h := s.log.History()
	first := h.First()
	if first == 1 {
		return 0, fsm.New(cluster).View().WriteSnapshot
	}
	for _, at := range h.Checkpoints() {
		if at+1 >= first {
			return at, func(w io.Writer) error {
				r, err := h.OpenCheckpoint(at)
				if err != nil {
					return err
				}
				defer r.Close()
				_, err = io.Copy(w, r)
				return err
			}
		}
	}
	view := s.log.View()
	return view.Revision(), view.WriteSnapshot
}
