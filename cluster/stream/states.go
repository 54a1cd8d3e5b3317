package stream

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/encoded"
)

const (
	// stateFresh is how old a state may be when a new follower gets it. The follower then reads the newer
	// records. stateKept is how long a state is kept after the last request for a piece of it.
	stateFresh = 5 * time.Second
	stateKept  = time.Minute
	// encodeWait is how long the request that begins an encoding waits for it. Other requests never wait, since
	// followers that need records queue behind them.
	encodeWait = 200 * time.Millisecond
)

// stateCache has the states that followers are fetching. It encodes one at a time, in the background.
type stateCache struct {
	log Log

	mu       sync.Mutex
	kept     []*offeredState
	encoding bool
	failed   error // of the last encoding, until a follower has got it
	running  sync.WaitGroup
}

type offeredState struct {
	*encoded.State
	oldest     bool
	made, used time.Time
}

// get returns the encoded state for a request, or errBusy while it is being encoded.
func (s *stateCache) get(q stateRequest) (*encoded.State, error) {
	if q.Offset < 0 {
		return nil, fmt.Errorf("offset %d: is negative", q.Offset)
	}
	state, done, err := s.findOrBegin(q)
	if done == nil {
		return state, err
	}
	select {
	case <-done:
	case <-time.After(encodeWait):
		return nil, errBusy
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.find(q)
}

// findOrBegin returns a state, an error, or a channel that is closed when the encoding that it has begun ends.
func (s *stateCache) findOrBegin(q stateRequest) (*encoded.State, <-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state, err := s.find(q)
	if !errors.Is(err, errBusy) || s.encoding {
		return state, nil, err
	}
	s.encoding = true
	done := make(chan struct{})
	s.running.Go(func() {
		defer close(done)
		state, err := s.encode(q.Oldest)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.encoding, s.failed = false, err
		if err == nil {
			s.kept = append(s.kept, &offeredState{State: state, oldest: q.Oldest, made: time.Now(), used: time.Now()})
		}
	})
	return nil, done, nil
}

// find returns errBusy if an encoding would help. The caller must hold the lock.
func (s *stateCache) find(q stateRequest) (*encoded.State, error) {
	now, head := time.Now(), s.log.View().Revision()
	s.kept = slices.DeleteFunc(s.kept, func(e *offeredState) bool { return now.Sub(e.used) > stateKept })
	for _, e := range slices.Backward(s.kept) {
		isHead := !q.Oldest && e.Revision == head
		begins := q.Offset == 0 && (isHead || now.Sub(e.made) < stateFresh)
		continues := q.Offset > 0 && e.Revision == q.Revision
		if e.oldest != q.Oldest || (!begins && !continues) {
			continue
		}
		if q.Offset > len(e.Compressed) {
			return nil, fmt.Errorf("offset %d of a state of %d bytes", q.Offset, len(e.Compressed))
		}
		e.used = now
		return e.State, nil
	}
	if err := s.failed; err != nil {
		s.failed = nil
		return nil, err
	}
	// Equal states have equal bytes. So a transfer that another voter began can continue here, if nothing has changed.
	if q.Offset > 0 && (q.Oldest || q.Revision != head) {
		return nil, errGone
	}
	return nil, errBusy
}

func (s *stateCache) encode(oldest bool) (*encoded.State, error) {
	if oldest {
		return s.oldest()
	}
	return encoded.CacheOf(s.log).Of(s.log.View())
}

// oldest returns the oldest state after which the log has all records: the empty state, or the first
// checkpoint.
func (s *stateCache) oldest() (*encoded.State, error) {
	h := s.log.History()
	first := h.First()
	if first == 1 {
		return encoded.Compress(0, fsm.New(s.log.View().Cluster()).View().WriteSnapshot)
	}
	for _, at := range h.Checkpoints() {
		if at+1 >= first {
			return encoded.Compress(at, func(w io.Writer) error {
				r, err := h.OpenCheckpoint(at)
				if err != nil {
					return err
				}
				defer r.Close()
				_, err = io.Copy(w, r)
				return err
			})
		}
	}
	return s.encode(false)
}
