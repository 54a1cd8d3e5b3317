package index

import (
	"sync"

	"github.com/varve-net/varve/fsm"
)

// Memo keeps a result until rows of its kind change. The zero value is ready, and safe for concurrent use.
type Memo[T any] struct {
	mu     sync.Mutex
	seen   fsm.Position
	result T
}

// Of returns the result of compute, which may depend only on the view's rows of the kind. All calls must pass the same function.
func (m *Memo[T]) Of(view fsm.View, kind fsm.ChangeKind, compute func(fsm.View) T) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !view.SameRows(m.seen, kind) {
		m.seen, m.result = view.Position(), compute(view)
	}
	return m.result
}
