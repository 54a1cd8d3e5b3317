package archive

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"time"
)

// errTaken is returned by create if an object has other bytes, and the store does not replace it.
var errTaken = errors.New("a damaged object has this name, and cannot be replaced")

// deniedError is a store's refusal of a request that it has understood. To repeat the request does not help.
type deniedError struct{ error }

func (e deniedError) Unwrap() error { return e.error }

func denied(err error) bool {
	_, ok := errors.AsType[deniedError](err)
	return ok
}

// create writes an object whose name follows from its bytes. Each service has another error for a name that it does
// not let be replaced. So after any refusal, create looks whether the object is there.
func (a *Archive) create(ctx context.Context, key string, data []byte) error {
	err := a.put(ctx, key, data)
	if !denied(err) {
		return err
	}
	switch there, failed := a.get(ctx, key, int64(len(data))); {
	case failed == nil && bytes.Equal(there, data):
		return nil
	case failed == nil, errors.Is(failed, errCold):
		return a.explain("write", key, errTaken)
	}
	return err
}

// keptFor is how long a writer neither deletes nor merges after the store has refused a deletion.
const keptFor = time.Hour

// remover deletes objects, and remembers if the store refuses that. It is safe for concurrent use.
type remover struct {
	mu       sync.Mutex
	deniedAt time.Time // zero if the last deletion was allowed
}

// remove deletes an object. A refusal is no error: kept is then true.
func (r *remover) remove(ctx context.Context, a *Archive, key string, now time.Time) (kept bool, err error) {
	err = a.remove(ctx, key)
	r.mu.Lock()
	defer r.mu.Unlock()
	if denied(err) {
		r.deniedAt = now
		return true, nil
	}
	if err == nil {
		r.deniedAt = time.Time{}
	}
	return false, err
}

// deniedSince reports whether the store has refused the last deletion, after a time.
func (r *remover) deniedSince(t time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.deniedAt.After(t)
}
