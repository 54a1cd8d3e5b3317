package fanin

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// retry is the pause before a source that has failed is asked again, and between two looks at the list of sources.
const retry = time.Second

var errEnded = errors.New("the agent has stopped")

// follower sends the new entries of all sources.
type follower[T any] struct {
	*Merge[T]
	stop context.CancelCauseFunc

	mu     sync.Mutex // held during each call of Send and State
	listed map[string]Source[T]
}

// follow follows the feeds, and the sources that come later. It asks those for their entries after a time.
func (m *Merge[T]) follow(ctx context.Context, feeds []*feed[T], afterNS int64) error {
	ctx, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	r := &follower[T]{Merge: m, stop: stop, listed: map[string]Source[T]{}}
	followed := map[string]context.CancelFunc{}
	start := func(f *feed[T], told bool) {
		one, leave := context.WithCancel(ctx)
		followed[f.Name] = leave
		running.Go(func() { r.read(one, f, told) })
	}
	for _, f := range feeds {
		start(f, f.down)
	}
	for timing.Sleep(ctx, retry) {
		listed := map[string]Source[T]{}
		for _, s := range m.Sources() {
			listed[s.Name] = s
		}
		r.mu.Lock()
		r.listed = listed
		r.mu.Unlock()
		for name, leave := range followed {
			if _, ok := listed[name]; !ok {
				leave()
				delete(followed, name)
				_ = r.call(ctx, func() error { return m.State(name, ErrLeft) }) // an error ends ctx
			}
		}
		for name, s := range listed {
			if followed[name] == nil {
				start(&feed[T]{Source: s, seenNS: afterNS, down: true}, false)
			}
		}
	}
	return context.Cause(ctx)
}

// call calls Send or State, unless ctx has ended. An error ends the whole stream.
func (r *follower[T]) call(ctx context.Context, fn func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	err := fn()
	if err != nil {
		r.stop(err)
	}
	return err
}

// read follows one feed until ctx ends. A feed that is down is first asked only for what was missed, since the end of
// that answer proves that it works. told says that State knows that the feed is down.
func (r *follower[T]) read(ctx context.Context, f *feed[T], told bool) {
	for ctx.Err() == nil {
		began := time.Now().UnixNano()
		err := f.Read(ctx, Part{AfterNS: f.seenNS, Follow: !f.down}, func(entry T) error {
			_, lastNS := r.Span(entry)
			f.seenNS = max(f.seenNS, lastNS)
			return r.call(ctx, func() error { return r.Send(entry) })
		})
		if f.down && err == nil {
			f.down, told, f.seenNS = false, false, max(f.seenNS, began)
			_ = r.call(ctx, func() error { return r.State(f.Name, nil) }) // an error ends ctx
			continue
		}
		f.down = true
		if !told {
			told = true
			_ = r.call(ctx, func() error { return r.State(f.Name, cmp.Or(err, errEnded)) }) // an error ends ctx
		}
		timing.Sleep(ctx, retry)
		r.mu.Lock()
		if s, ok := r.listed[f.Name]; ok { // another machine may have the name by now
			f.Source = s
		}
		r.mu.Unlock()
	}
}
