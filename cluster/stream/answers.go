package stream

import (
	"sync"
	"time"
)

const (
	// Answers from leastSharedBytes on are kept for answersKept, up to sharedBytes in all.
	leastSharedBytes = 16 << 10
	sharedBytes      = 32 << 20
	answersKept      = 30 * time.Second
)

// sharedAnswers has recent answers with old records. Nodes that join together get one state, and then ask for the same history.
type sharedAnswers struct {
	mu    sync.Mutex
	by    map[readRequest]sharedAnswer
	bytes int
}

type sharedAnswer struct {
	data  []byte
	whole bool
}

func (s *sharedAnswers) get(q readRequest) (sharedAnswer, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a, ok := s.by[q]
	return a, ok
}

// add keeps an answer that later events cannot change.
func (s *sharedAnswers) add(q readRequest, a sharedAnswer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, known := s.by[q]
	if known || len(a.data) < leastSharedBytes || s.bytes+len(a.data) > sharedBytes {
		return
	}
	if s.by == nil {
		s.by = map[readRequest]sharedAnswer{}
	}
	s.by[q] = a
	s.bytes += len(a.data)
	time.AfterFunc(answersKept, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.by, q)
		s.bytes -= len(a.data)
	})
}
