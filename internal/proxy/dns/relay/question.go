package relay

import (
	"errors"
	"net/netip"
	"time"

	"github.com/varve-net/varve/internal/proxy/dns/wire"
)

// question is a question that was sent to a server over UDP.
type question struct {
	query    wire.Query
	text     []byte // header and question as the client sent them
	client   netip.AddrPort
	server   netip.AddrPort
	ruling   *Ruling
	row      uint64
	selector string
	asked    time.Time

	socket     *upstream
	deadline   time.Time
	prev, next *question // in a queue
}

// exchange returns the Exchange for q without an answer.
func (q *question) exchange() Exchange {
	return Exchange{
		Time: q.asked, Client: q.client, Server: q.server, Protocol: UDP, Ruling: q.ruling,
		Name: q.query.Name, Type: q.query.Type, Row: q.row, Selector: q.selector,
	}
}

func (q *question) servfail(dst []byte, p Problem) []byte {
	return servfail(dst, q.text, &q.query, p)
}

// queue has the open questions, sorted by deadline. All have the same time limit, so this is also the order
// in which they arrived.
type queue struct{ first, last *question }

func (l *queue) push(q *question) {
	q.prev, q.next = l.last, nil
	if l.last != nil {
		l.last.next = q
	} else {
		l.first = q
	}
	l.last = q
}

func (l *queue) remove(q *question) {
	if q.prev != nil {
		q.prev.next = q.next
	} else {
		l.first = q.next
	}
	if q.next != nil {
		q.next.prev = q.prev
	} else {
		l.last = q.prev
	}
	q.prev, q.next = nil, nil
}

// maxFree is how many question structs are kept for later use.
const maxFree = 1024

func (w *worker) newQuestion() *question {
	if n := len(w.free); n > 0 {
		q := w.free[n-1]
		w.free = w.free[:n-1]
		return q
	}
	return new(question)
}

func (w *worker) freeQuestion(q *question) {
	if len(w.free) < maxFree {
		q.ruling, q.selector, q.socket = nil, "", nil
		w.free = append(w.free, q)
	}
}

// judge sets the verdict for a question, and returns whether to forward it. err is the error of Parse.
func (r *Relay) judge(e *Exchange, err error) bool {
	switch {
	case err == nil:
	case errors.Is(err, wire.ErrUnsupported):
		e.Verdict, e.RCode, e.Problem = Malformed, wire.NotImplemented, NotForwarded
		return false
	default:
		e.Verdict, e.RCode, e.Problem, e.Name = Malformed, wire.FormErr, MalformedQuery, nil
		return false
	}
	var ok bool
	if e.Row, e.Selector, ok = e.Ruling.Admits(e.Name); !ok {
		e.Verdict, e.RCode = Rejected, r.cfg.RejectCode
		if isExpansion(e.Name, e.Ruling, r.cfg.SearchDomains) {
			e.RCode = wire.NXDomain
		}
		return false
	}
	return true
}

// refusal returns the answer to a question that is not forwarded.
func (r *Relay) refusal(dst, query []byte, q *wire.Query, e *Exchange) []byte {
	if e.Verdict == Rejected {
		return q.AppendError(dst, query, e.RCode, wire.ExtendedBlocked, "no policy rule allows this name")
	}
	return q.AppendError(dst, query, e.RCode, wire.NoExtended, "")
}

func servfail(dst, text []byte, q *wire.Query, p Problem) []byte {
	extended := wire.ExtendedOther
	if p == ServerSilent || p == ServerGone || p == ServerAbsent {
		extended = wire.ExtendedTimeout
	}
	return q.AppendError(dst, text, wire.ServFail, extended, string(p))
}
