package component

import (
	"context"
	"errors"
	"io"
	"iter"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
)

// Set has the parts of an agent. The zero value is empty. Nothing may be added once Run was called; from then on it is
// safe for concurrent use.
type Set struct {
	parts   []Component
	started int // so many of parts
	closers []func() error
}

// Add adds parts, except nil ones.
func (s *Set) Add(parts ...Component) {
	for _, p := range parts {
		if p == nil {
			continue
		}
		s.parts = append(s.parts, p)
		if c, ok := p.(io.Closer); ok {
			s.OnClose(c.Close)
		}
	}
}

// Go adds a function as a part that never ends the agent.
func (s *Set) Go(run func(context.Context)) { s.Add(Task(run)) }

// OnClose adds a function for [Set.Close] to call.
func (s *Set) OnClose(f func() error) { s.closers = append(s.closers, f) }

// with yields the parts that have the ability A.
func with[A any](parts []Component) iter.Seq[A] {
	return func(yield func(A) bool) {
		for _, p := range parts {
			if able, ok := p.(A); ok && !yield(able) {
				return
			}
		}
	}
}

// Start adds parts, and starts all that were not started yet. It stops at the first error.
func (s *Set) Start(ctx context.Context, parts ...Component) error {
	s.Add(parts...)
	added := s.parts[s.started:]
	s.started = len(s.parts)
	for p := range with[Starter](added) {
		if err := p.Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Prepare calls each [Preparer].
func (s *Set) Prepare(ctx context.Context, next fsm.View) {
	for p := range with[Preparer](s.parts) {
		p.Prepare(ctx, next)
	}
}

// Follow calls each [Follower].
func (s *Set) Follow(ctx context.Context, now Enforced) {
	for p := range with[Follower](s.parts) {
		p.Follow(ctx, now)
	}
}

// Clean calls each [Cleaner], also after an error.
func (s *Set) Clean() (err error) {
	for p := range with[Cleaner](s.parts) {
		err = errors.Join(err, p.Clean())
	}
	return err
}

// Repair calls each [Repairer], also after an error.
func (s *Set) Repair(ctx context.Context) (all []datapath.Drift, err error) {
	for p := range with[Repairer](s.parts) {
		found, failed := p.Repair(ctx)
		all, err = append(all, found...), errors.Join(err, failed)
	}
	return all, err
}

// Finish calls each [Finisher].
func (s *Set) Finish(ctx context.Context) {
	for p := range with[Finisher](s.parts) {
		p.Finish(ctx)
	}
}

// Checks returns the checks of each [Checker] that was added until now.
func (s *Set) Checks() (all []Check) {
	for p := range with[Checker](s.parts) {
		all = append(all, p.Checks()...)
	}
	return all
}

// Run runs all parts until ctx ends or one fails, and waits for all. It calls running when they have begun.
func (s *Set) Run(ctx context.Context, running func()) error {
	if err := s.Start(ctx); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, p := range s.parts {
		g.Go(func() error { return p.Run(ctx) })
	}
	running()
	return g.Wait()
}

// Close closes everything, beginning with what was added last.
func (s *Set) Close() (err error) {
	for _, f := range slices.Backward(s.closers) {
		err = errors.Join(err, f())
	}
	return err
}
