package relay

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns/wire"
)

// heldAnswer is an answer that waits until its addresses are open.
type heldAnswer struct {
	r        *Relay
	deadline time.Time
	done     atomic.Bool // set by the goroutine that answers
	session  *session    // nil: the client has asked over UDP
	timer    *time.Timer // ends the wait of an answer over TCP; it keeps the answer in memory until it is stopped

	e     Exchange
	reply []byte
	text  []byte // of the question
	query wire.Query
}

var _ Waiter = (*heldAnswer)(nil)

// hold copies an answer. It is later sent over UDP, unless session is set.
func hold(r *Relay, e *Exchange, msg, text []byte, query *wire.Query) *heldAnswer {
	size := len(msg) + len(text) + len(e.Name)
	for _, n := range e.Chain {
		size += len(n)
	}
	buf := make([]byte, 0, size)
	keep := func(b []byte) []byte {
		at := len(buf)
		buf = append(buf, b...)
		return buf[at:len(buf):len(buf)]
	}
	h := &heldAnswer{r: r, deadline: time.Now().Add(r.maxDelay()), e: *e, reply: keep(msg), text: keep(text), query: *query}
	h.query.Name = nil
	h.e.Name = keep(e.Name)
	h.e.Addresses = slices.Clone(e.Addresses)
	h.e.Chain = make([][]byte, len(e.Chain))
	for i, n := range e.Chain {
		h.e.Chain[i] = keep(n)
	}
	return h
}

func (h *heldAnswer) answered() bool { return h.done.Load() }

// Learned implements Waiter.
func (h *heldAnswer) Learned(err error) {
	if h.timer != nil {
		h.timer.Stop()
	}
	switch {
	case err == nil:
		h.respond(NoProblem)
	case errors.Is(err, ErrShare):
		h.respond(OverShare)
	default:
		h.respond(NotKept)
	}
}

// respond sends the answer, unless another goroutine has already answered.
func (h *heldAnswer) respond(p Problem) {
	if !h.done.CompareAndSwap(false, true) {
		return
	}
	msg := h.reply
	if p != NoProblem {
		h.e.Problem, h.e.RCode = p, wire.ServFail
		msg = servfail(nil, h.text, &h.query, p)
	}
	if h.session != nil {
		h.session.sendLate(&h.e, msg)
		return
	}
	h.r.sendLate(&h.e, msg)
	h.r.observe(&h.e)
}

// sendLate sends over UDP: a real answer at the next Flush, an error at once.
func (r *Relay) sendLate(e *Exchange, msg []byte) {
	r.lateMu.Lock()
	defer r.lateMu.Unlock()
	if r.late == nil {
		return
	}
	r.late.Add(e.Server, e.Client, msg)
	if e.Problem != NoProblem {
		r.late.Flush()
	}
}
