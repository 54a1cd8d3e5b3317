package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// deadWatch is how long a broken connection can look like a quiet one: client-go pings after 30 s, and waits 15 s.
	deadWatch = 45 * time.Second
	// backlogWithin is how long a new watch may take to deliver what has happened meanwhile.
	backlogWithin = time.Second
	// renewWithin is how long the next watch may take after the regular end of one.
	renewWithin = 500 * time.Millisecond
	// minPause is the shortest pause of the process that counts, as when a laptop sleeps.
	minPause = 10 * time.Second
	// minStall is the shortest time without progress after which the next events have a time span.
	minStall = 2 * time.Second
)

// sight knows since when the changes of each kind may have been missed. It is safe for concurrent use.
type sight struct {
	mu    sync.Mutex
	kinds map[string]*kindSight
	awake time.Time // when the process last ran
	// beats has when the follower has last ended a round, and when the API server has last answered a probe.
	beats [2]time.Time
	// The events up to stalledUntil may have happened at any time since stalledSince.
	stalledSince, stalledUntil time.Time
}

type kindSight struct {
	current bool
	// since is when it last was current; zero for a new log.
	since time.Time
	// back is when its watch began again; zero while it has none.
	back time.Time
	// ended is when its watch has ended; zero while it has one.
	ended time.Time
	err   error
	// absent is when the API server has last lacked the kind.
	absent time.Time
}

// follow changes kinds so that their requests are noted. seen is when they were last current.
func (s *sight) follow(kinds []kind, seen time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kinds, s.awake = map[string]*kindSight{}, wallClock()
	s.beats = [2]time.Time{}
	for i := range kinds {
		k := kinds[i]
		s.kinds[k.name] = &kindSight{since: seen}
		kinds[i].lister = &cache.ListWatch{
			ListWithContextFunc: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
				began := wallClock()
				list, err := k.lister.ListWithContext(ctx, options)
				if err != nil && ctx.Err() == nil {
					s.note(&k, began, err)
				}
				return list, err
			},
			WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
				began := wallClock()
				w, err := k.lister.WatchWithContext(ctx, options)
				if ctx.Err() == nil && !apierrors.IsInvalid(err) && !apierrors.IsBadRequest(err) { // an older server cannot stream lists
					s.note(&k, began, err)
				}
				if err != nil {
					return nil, err
				}
				return notedWatch{w, sync.OnceFunc(func() { s.noteEnd(&k) })}, nil
			},
		}
	}
}

// notedWatch calls ended when the reflector gives it up.
type notedWatch struct {
	watch.Interface
	ended func()
}

func (w notedWatch) Stop() {
	w.ended()
	w.Interface.Stop()
}

func (s *sight) noteEnd(k *kind) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := s.kinds[k.name]
	x.ended, x.back = wallClock(), time.Time{}
}

// wallClock returns the time without the monotonic clock, which stands still while a machine sleeps.
func wallClock() time.Time { return time.Now().Round(0) }

// note takes the result of a request that began at some time.
func (s *sight) note(k *kind, began time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeUp()
	x := s.kinds[k.name]
	x.ended = time.Time{}
	isAbsent := k.mayBeAbsent && (apierrors.IsNotFound(err) || apierrors.IsForbidden(err))
	if isAbsent && apierrors.IsNotFound(err) {
		x.absent = began
	}
	if err == nil || isAbsent {
		x.err = nil
		if x.back.IsZero() {
			x.back = wallClock()
		}
		return
	}
	x.lose(began.Add(-deadWatch))
	x.back, x.err = time.Time{}, err
}

func (x *kindSight) lose(since time.Time) {
	if x.current {
		x.current, x.since = false, slices.MaxFunc([]time.Time{since, x.since}, time.Time.Compare)
	}
}

// loseAll notes that no kind is followed after some time.
func (s *sight) loseAll(since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, x := range s.kinds {
		x.lose(since)
	}
}

// noticePauses finds out when the process did not run, until ctx ends.
func (s *sight) noticePauses(ctx context.Context) {
	for range timing.Every(ctx, time.Second) {
		s.mu.Lock()
		s.wakeUp()
		s.mu.Unlock()
	}
}

// The indices of sight.beats.
const (
	ofFollower = iota
	ofServer
)

// beat notes that the follower or the API server makes progress.
func (s *sight) beat(who int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeUp()
	s.beats[who] = s.awake
}

// wakeUp notes that the process runs. The caller must hold the lock.
func (s *sight) wakeUp() {
	now := wallClock()
	for _, x := range s.kinds {
		if now.Sub(s.awake) >= minPause {
			x.lose(s.awake)
			x.back = now.Add(deadWatch)
		}
		if !x.ended.IsZero() && now.Sub(x.ended) >= renewWithin {
			x.lose(x.ended.Add(-deadWatch))
		}
	}
	for _, beat := range s.beats {
		if beat.IsZero() || now.Sub(beat) < minStall {
			continue
		}
		if now.After(s.stalledUntil) || beat.Before(s.stalledSince) {
			s.stalledSince = beat
		}
		s.stalledUntil = now.Add(backlogWithin)
	}
	s.awake = now
}

// settle marks the kinds as current that a round of the follower has brought into the log.
func (s *sight) settle(sources []*source, caughtUp map[string]bool, began time.Time) {
	for _, source := range sources {
		source.mu.Lock()
		complete := caughtUp[source.name] && source.doubts == 0
		source.mu.Unlock()
		complete = complete && !source.waits()
		s.mu.Lock()
		x := s.kinds[source.name]
		mayBecomeCurrent := complete && !x.current && !x.back.IsZero()
		if mayBecomeCurrent && began.Sub(x.back) >= backlogWithin {
			x.current, x.since = true, began.Round(0)
		}
		s.mu.Unlock()
	}
}

// lostAt returns since when changes of a kind may have been missed; zero if none were. s may be nil.
func (s *sight) lostAt(kind string) time.Time {
	if s == nil {
		return time.Time{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeUp()
	if x := s.kinds[kind]; !x.current {
		return cmp.Or(x.since, time.Unix(0, recorded.BeforeTheLog))
	}
	if s.awake.Before(s.stalledUntil) {
		return s.stalledSince
	}
	return time.Time{}
}

// listedAfter is [source.listedAfter].
func (s *sight) listedAfter(kind string, isFirst bool) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeUp()
	switch x := s.kinds[kind]; {
	case !x.current:
		return cmp.Or(x.since, time.Unix(0, recorded.BeforeTheLog))
	case s.awake.Sub(x.absent) < deadWatch:
		return x.absent
	case isFirst: // it has only now got the right
		return time.Unix(0, recorded.BeforeTheLog)
	}
	return s.awake.Add(-deadWatch)
}

// seen implements Seen of [orchestrator.Recorder].
func (s *sight) seen() (until time.Time, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.kinds == nil {
		return until, errors.New("the API server has not answered yet")
	}
	s.wakeUp()
	until = s.awake
	if s.awake.Before(s.stalledUntil) && s.awake.Sub(s.stalledSince) >= minPause {
		until, why = s.stalledSince, errors.New("the log or the API server has stalled")
	}
	var failed error
	var forbidden []string
	for _, name := range slices.Sorted(maps.Keys(s.kinds)) {
		x := s.kinds[name]
		if x.current {
			continue
		}
		why = fmt.Errorf("the log is catching up with %s", name)
		if x.since.Before(until) {
			until = x.since
		}
		if x.err != nil {
			failed = fmt.Errorf("cannot follow %s: %w", name, x.err)
		}
		if apierrors.IsForbidden(x.err) {
			forbidden = append(forbidden, name)
		}
	}
	if len(forbidden) > 0 {
		return until, fmt.Errorf("%w: %s", orchestrator.ErrForbidden, lacksRights("list and watch "+strings.Join(forbidden, ", ")))
	}
	if failed != nil {
		return until, failed
	}
	return until, why
}

func unixNS(t time.Time) *int64 {
	if t.IsZero() {
		return nil
	}
	return new(t.UnixNano())
}
