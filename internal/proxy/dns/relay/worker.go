package relay

import (
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/proxy/dns/wire"
	"github.com/varve-net/varve/internal/x/mark"
)

// worker is one thread for UDP. It shares only the listening sockets with others.
type worker struct {
	r       *Relay
	epoll   int
	stop    int // an eventfd
	batch   *Batch
	answers *AnswerSender
	query   wire.Query
	answer  wire.Answer
	inbox   *Inbox
	out     []byte // memory for the proxy's own answers
	// The current question or answer. It is a field so that passing it on allocates nothing.
	exchange Exchange
	random   *rand.ChaCha8
	now      time.Time

	pools   map[poolKey]*pool
	clients map[netip.Addr]*client
	sockets []*upstream // by file descriptor
	swept   time.Time
	waiting queue
	held    []*heldAnswer // oldest first
	free    []*question

	batcher batcher // nil: the Learner is none
	queued  bool    // batcher has got answers in this step
}

// batcher is a Learner that can open addresses on the worker's thread. Queue is like Learn, but Commit must follow.
type batcher interface {
	Queue(*Exchange, Waiter)
	Commit()
}

func newWorker(r *Relay) (_ *worker, err error) {
	var seed [32]byte
	crand.Read(seed[:])
	w := &worker{
		r: r, epoll: -1, stop: -1, batch: NewBatch(), inbox: NewInbox(), random: rand.NewChaCha8(seed),
		pools: map[poolKey]*pool{}, clients: map[netip.Addr]*client{}, now: time.Now(),
	}
	w.batcher, _ = r.cfg.Learner.(batcher)
	defer func() {
		if err != nil {
			w.close()
		}
	}()
	if w.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, fmt.Errorf("epoll: %w", err)
	}
	if w.stop, err = eventFD(); err != nil {
		return nil, err
	}
	if w.answers, err = NewAnswerSender(r.cfg.Mark); err != nil {
		return nil, err
	}
	if err := w.watch(w.stop, unix.EPOLLIN, 0); err != nil {
		return nil, err
	}
	return w, nil
}

// watch adds a socket to epoll. door is the endpoint's id + 1 for a socket of a door, else 0.
func (w *worker) watch(fd int, events uint32, door int32) error {
	if err := unix.EpollCtl(w.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: int32(fd), Pad: door}); err != nil {
		return fmt.Errorf("epoll: %w", err)
	}
	return nil
}

func (w *worker) close() {
	for _, p := range w.pools {
		for _, u := range p.all {
			unix.Close(u.fd)
		}
	}
	for _, fd := range []int{w.epoll, w.stop} {
		if fd >= 0 {
			unix.Close(fd)
		}
	}
	if w.answers != nil {
		w.answers.Close()
	}
}

// wake makes run return.
func (w *worker) wake() {
	var one [8]byte
	binary.NativeEndian.PutUint64(one[:], 1)
	_, _ = unix.Write(w.stop, one[:])
}

func (w *worker) run() error {
	for {
		if ended, err := w.step(w.pollTimeout()); ended || err != nil {
			return err
		}
	}
}

// step waits for events, for up to the given milliseconds (-1: for ever), and handles them.
func (w *worker) step(patience int) (ended bool, err error) {
	var events [64]unix.EpollEvent
	n, err := unix.EpollWait(w.epoll, events[:], patience)
	if err != nil && !errors.Is(err, unix.EINTR) {
		return false, fmt.Errorf("epoll: %w", err)
	}
	w.now = time.Now()
	for i := range max(n, 0) {
		switch fd, door := int(events[i].Fd), events[i].Pad; {
		case door != 0:
			w.questions(uint32(door-1), fd)
		case fd == w.stop:
			ended = true
		default:
			w.reply(fd)
		}
	}
	if w.queued {
		w.answers.Flush()
		w.batcher.Commit()
		w.queued = false
	}
	w.expire()
	w.answers.Flush()
	return ended, nil
}

// sweepEvery is how often unused sockets are closed.
const sweepEvery = 2 * time.Second

// pollTimeout returns the timeout for the next step in milliseconds; -1: none.
func (w *worker) pollTimeout() int {
	next := time.Duration(-1)
	sooner := func(t time.Time) {
		if d := max(t.Sub(w.now), 0); next < 0 || d < next {
			next = d
		}
	}
	if q := w.waiting.first; q != nil {
		sooner(q.deadline)
	}
	if len(w.held) > 0 {
		sooner(w.held[0].deadline)
	}
	if len(w.pools) > 0 {
		sooner(w.swept.Add(sweepEvery))
	}
	if next < 0 {
		return -1
	}
	return int((next + time.Millisecond - 1) / time.Millisecond)
}

// expire fails questions that have waited too long.
func (w *worker) expire() {
	for q := w.waiting.first; q != nil && !q.deadline.After(w.now); q = w.waiting.first {
		w.fail(q, ServerSilent)
	}
	for len(w.held) > 0 {
		h := w.held[0]
		if h.deadline.After(w.now) && !h.answered() {
			break
		}
		h.respond(NotApplied)
		w.held[0] = nil
		w.held = w.held[1:]
	}
	if w.now.Sub(w.swept) >= sweepEvery {
		w.swept = w.now
		w.sweep()
	}
}

// questions reads and handles the questions on a socket of an endpoint's door.
func (w *worker) questions(endpoint uint32, fd int) {
	n := w.r.receive(w.batch, endpoint, fd)
	for i := range n {
		d := w.batch.At(i)
		if d.Usable {
			w.question(&d)
		}
	}
}

func (w *worker) question(d *Datagram) {
	err := w.query.Parse(d.Data)
	if errors.Is(err, wire.ErrIgnore) {
		return
	}
	ruling := w.r.cfg.Policy.Rule(d.From.Addr(), d.To, UDP)
	if ruling == nil {
		if string(d.Data) == mark.DNSProbeQuery {
			w.out = w.query.AppendError(w.out[:0], d.Data, wire.Refused, wire.NoExtended, "")
			w.answers.Add(d.To, d.From, w.out)
		}
		return
	}
	e := &w.exchange
	*e = Exchange{Time: w.now, Client: d.From, Server: d.To, Protocol: UDP, Ruling: ruling, Name: w.query.Name, Type: w.query.Type}
	if !d.Whole {
		err = wire.ErrFormat
	}
	if !w.r.judge(e, err) {
		w.out = w.r.refusal(w.out[:0], d.Data, &w.query, e)
		w.answers.Add(d.To, d.From, w.out)
		w.r.observe(e)
		return
	}
	w.forward(d, e)
}

// forward sends the question to the server.
func (w *worker) forward(d *Datagram, e *Exchange) {
	w.r.waiting.Add(1)
	q := w.newQuestion()
	q.query, w.query = w.query, q.query
	q.text = append(q.text[:0], d.Data[:q.query.Length()]...)
	q.client, q.server, q.ruling, q.row, q.selector, q.asked = d.From, d.To, e.Ruling, e.Row, e.Selector, w.now

	u, problem := w.pick(poolKey{d.From.Addr(), d.To})
	if u == nil {
		if problem == TooMany {
			w.r.cfg.Exceeded(d.From.Addr(), ShareWaiting)
		}
		w.refuse(q, problem)
		return
	}
	id := w.freeID(u)
	wire.SetID(d.Data, id)
	_, err := unix.Write(u.fd, d.Data)
	if errors.Is(err, unix.ECONNREFUSED) { // the error belongs to an earlier question
		_, err = unix.Write(u.fd, d.Data)
	}
	if err != nil {
		w.retireIfIdle(u)
		w.refuse(q, ServerAbsent)
		return
	}
	u.add(id, q)
	q.deadline = w.now.Add(w.r.cfg.Timeout)
	w.waiting.push(q)
}

// freeID returns a random id that no open question on this socket has.
func (w *worker) freeID(u *upstream) uint16 {
	for {
		if id := uint16(w.random.Uint64()); u.find(id) < 0 {
			return id
		}
	}
}

// reply reads answers from a server's socket. The socket is connected, so the kernel has already checked the
// sender.
func (w *worker) reply(fd int) {
	if fd >= len(w.sockets) || w.sockets[fd] == nil {
		return
	}
	u := w.sockets[fd]
	n, err := w.inbox.Receive(fd)
	switch {
	case errors.Is(err, unix.EAGAIN), errors.Is(err, unix.EINTR):
		return
	case errors.Is(err, unix.ECONNREFUSED):
		w.failAll(u, ServerGone)
		return
	case err != nil:
		w.failAll(u, ServerAbsent)
		return
	}
	for i := range n {
		w.answerTo(u, w.inbox.At(i))
	}
}

// answerTo handles a message on a server's socket.
func (w *worker) answerTo(u *upstream, msg []byte) {
	id, ok := wire.ID(msg)
	if !ok {
		return
	}
	i := u.find(id)
	if i < 0 {
		return // too late, or forged
	}
	q := u.questions[i]
	switch err := w.answer.Parse(msg, q.query.Question(q.text)); {
	case errors.Is(err, wire.ErrNotReply):
		return
	case err != nil:
		w.fail(q, BadReply)
		return
	}
	w.remove(q)
	w.release(q, msg)
	w.freeQuestion(q)
}

// release sends a server's answer to the client, when its addresses are open.
func (w *worker) release(q *question, msg []byte) {
	wire.Restore(msg, q.query.ID, q.query.Question(q.text))
	if len(msg) > q.query.UDPSize {
		msg = wire.Fit(msg, q.query.UDPSize, w.r.cfg.Compress)
	}
	e := &w.exchange
	*e = q.exchange()
	e.RCode, e.Chain, e.Addresses = w.answer.RCode, w.answer.Chain, w.answer.Addresses
	e.Upstream = w.now.Sub(q.asked)
	if e.opens() && !w.r.cfg.Learner.Known(e) {
		h := hold(w.r, e, msg, q.text, &q.query)
		w.held = append(w.held, h)
		if w.batcher != nil {
			w.batcher.Queue(&h.e, h)
			w.queued = true
		} else {
			w.r.cfg.Learner.Learn(&h.e, h)
		}
		return
	}
	w.answers.Add(q.server, q.client, msg)
	w.r.observe(e)
}

// fail sends an error to the client of an open question.
func (w *worker) fail(q *question, p Problem) {
	w.remove(q)
	w.refuse(q, p)
}

// refuse sends an error to the client.
func (w *worker) refuse(q *question, p Problem) {
	e := &w.exchange
	*e = q.exchange()
	e.Problem, e.RCode = p, wire.ServFail
	w.out = q.servfail(w.out[:0], p)
	w.answers.Add(q.server, q.client, w.out)
	w.r.observe(e)
	w.freeQuestion(q)
}

// failAll fails all questions on a socket, and closes it.
func (w *worker) failAll(u *upstream, p Problem) {
	u.used = socketUses
	for len(u.questions) > 0 {
		w.fail(u.questions[0], p)
	}
	w.retireIfIdle(u)
}
