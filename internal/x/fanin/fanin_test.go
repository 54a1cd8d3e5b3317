package fanin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func fixed(name string, err error, times ...int64) Source[int64] {
	return Source[int64]{Name: name, EndNS: slices.Max(times), Read: func(_ context.Context, _ Part, send func(int64) error) error {
		for _, ns := range times {
			if err := send(ns); err != nil {
				return err
			}
		}
		return err
	}}
}

func noting(notes *[]string, sources func() []Source[int64]) *Merge[int64] {
	note := func(what ...any) error { *notes = append(*notes, fmt.Sprint(what...)); return nil }
	return &Merge[int64]{
		Sources: sources,
		Span:    func(ns int64) (int64, int64) { return ns, ns },
		Send:    func(ns int64) error { return note(ns) },
		State:   func(name string, err error) error { return note(name, ":", err) },
		Live:    func() error { return note("live") },
	}
}

func TestPast(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken")
	for last, want := range map[int]string{0: "[1 old:broken 2 3 b:broken 4 5 6 live]", 3: "[b:broken 4 5 6 live]"} {
		var notes []string
		m := noting(&notes, func() []Source[int64] { return []Source[int64]{fixed("a", nil, 2, 4, 6), fixed("b", broken, 3)} })
		m.Last, m.Ended = last, []Source[int64]{fixed("old", broken, 1), fixed("gone", nil, 5)}
		if err := m.Run(t.Context()); err != nil || fmt.Sprint(notes) != want {
			t.Errorf("last %d: %v, %v; want %s", last, notes, err, want)
		}
	}
}

func TestFollowNamesEachChangeOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var listed, works atomic.Bool
		late := Source[int64]{Name: "late", Read: func(ctx context.Context, part Part, send func(int64) error) error {
			switch {
			case !works.Load():
				return errors.New("refused")
			case part.Follow:
				<-ctx.Done()
				return ctx.Err()
			}
			return send(7)
		}}
		var notes []string
		m := noting(&notes, func() []Source[int64] {
			if listed.Load() {
				return []Source[int64]{late}
			}
			return nil
		})
		m.Follow = true
		time.AfterFunc(10*time.Second, func() { listed.Store(true) })
		time.AfterFunc(20*time.Second, func() { works.Store(true) })
		time.AfterFunc(30*time.Second, func() { listed.Store(false) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		const want = "[live late:refused 7 late:<nil> late:it has left the cluster]"
		if err := m.Run(ctx); !errors.Is(err, context.DeadlineExceeded) || fmt.Sprint(notes) != want {
			t.Errorf("%v, %v; want %s", notes, err, want)
		}
	})
}

func TestASourceIsNotReadBeforeItBegins(t *testing.T) {
	var notes []string
	m := noting(&notes, func() []Source[int64] { return []Source[int64]{fixed("a", nil, 2, 4, 8)} })
	m.Ended = []Source[int64]{{Name: "gone", BeginNS: 5, Read: func(_ context.Context, _ Part, send func(int64) error) error {
		notes = append(notes, "read")
		return send(6)
	}}}
	if err := m.Run(t.Context()); err != nil || fmt.Sprint(notes) != "[2 4 read 6 8 live]" {
		t.Errorf("got %v, %v", notes, err)
	}
}
