package dns

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/proxy/dns/wire"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/x/timing"
)

// A new proxy takes over from the old one without losing a question:
//
//	new proxy                             old proxy
//	---------                             ---------
//	opens its sockets
//	HandOver             ------------->   writes pending records while it still answers;
//	                                      releases the journal, map `fqdn` and unix socket
//	writes its port to the map `proxy`    receives questions until then
//	reads the journal, and answers        answers its open questions ...
//	stores the addresses <-------------   ... and sends the addresses in the answers (Learn)
//	                                      ends

// learner stores answers in the keeper, or, after HandOverTo, sends them to the next proxy.
type learner struct {
	keeper *keeper

	mu   sync.RWMutex
	next link.Proxy
}

var _ relay.Learner = (*learner)(nil)

func (l *learner) successor() link.Proxy {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.next
}

// Known implements relay.Learner.
func (l *learner) Known(e *relay.Exchange) bool {
	return l.successor() == nil && l.keeper.Known(e)
}

// Learn implements relay.Learner.
func (l *learner) Learn(e *relay.Exchange, w relay.Waiter) {
	l.Queue(e, w)
	timing.Wake(l.keeper.ready)
}

// Commit handles the queued answers on the caller's thread, which saves waking another one.
func (l *learner) Commit() {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.next == nil && l.keeper.writing.TryLock() {
		l.keeper.batchAndUnlock(false)
	} else {
		timing.Wake(l.keeper.ready)
	}
}

// Queue is like Learn, but the caller must call Commit afterwards.
func (l *learner) Queue(e *relay.Exchange, w relay.Waiter) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.next == nil {
		l.keeper.enqueue(e, w)
		return
	}
	answer := link.Answer{Endpoint: e.Ruling.Endpoint, Name: e.Name, Chain: e.Chain}
	for _, a := range e.Addresses {
		answer.Addresses = append(answer.Addresses, a.Addr)
		answer.TTLSeconds = append(answer.TTLSeconds, a.TTLSeconds)
	}
	next := l.next
	go func() {
		w.Learned(forwardAnswer(next, answer))
		l.keeper.flush()
	}()
}

const (
	// forwardTimeout is the timeout for sending an answer to the next proxy, which may still be reading its journal.
	forwardTimeout = 10 * time.Second
	forwardRetry   = 10 * time.Millisecond
)

// forwardAnswer sends an answer to the next proxy. After an error it retries, for up to forwardTimeout.
func forwardAnswer(next link.Proxy, l link.Answer) error {
	ctx, cancel := context.WithTimeout(context.Background(), forwardTimeout)
	defer cancel()
	for {
		err := next.Learn(ctx, l)
		if err == nil {
			return nil
		}
		if !timing.Sleep(ctx, forwardRetry) {
			return err
		}
	}
}

// HandOverTo makes this proxy send all further answers to the next one. When it returns, everything is in the
// journal or its backlog, and the journal is closed. Run continues until Drain.
func (p *Proxy) HandOverTo(ctx context.Context, next link.Proxy) error {
	// Wait for the disk first, while this proxy still answers.
	k := p.keeper
	k.compacting.Lock()
	defer k.compacting.Unlock()
	if p.learner.successor() != nil {
		return errors.New("another process is already taking over")
	}
	for k.batch(true) {
	}
	k.backlog.Pause()
	_ = k.backlog.Flush() // a failure is logged, and the next proxy finds the records in the backlog
	if err := ctx.Err(); err != nil {
		k.backlog.Resume()
		return err
	}
	p.loading.Lock()
	defer p.loading.Unlock()
	p.relay.ExtendMaxDelay()
	p.learner.mu.Lock()
	p.learner.next = next
	p.learner.mu.Unlock()
	p.stopKeeper()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-p.keeperDone:
	}
	p.log.Share()
	return errors.Join(k.backlog.Close(), p.journal.Close())
}

// Drain returns when all questions from before the handover are answered, or when ctx ends.
func (p *Proxy) Drain(ctx context.Context) { p.relay.Drain(ctx) }

// Learn implements link.Proxy.
func (p *Proxy) Learn(ctx context.Context, l link.Answer) error {
	e := relay.Exchange{Ruling: &relay.Ruling{Endpoint: l.Endpoint}, Name: l.Name, Chain: l.Chain}
	for i, a := range l.Addresses {
		e.Addresses = append(e.Addresses, wire.Address{Addr: a.Unmap(), TTLSeconds: l.TTLSeconds[i]})
	}
	if p.learner.Known(&e) {
		return nil
	}
	done := make(chanWaiter, 1)
	p.learner.Learn(&e, done)
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-done:
		return err
	}
}

// chanWaiter is a relay.Waiter for one answer.
type chanWaiter chan error

// Learned implements relay.Waiter.
func (l chanWaiter) Learned(err error) { l <- err }
