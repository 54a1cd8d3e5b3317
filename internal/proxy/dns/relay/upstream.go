package relay

import (
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// To forge an answer, an attacker must guess the port and the id. So each socket, with a random port from the
// kernel, is used for only a few questions and a short time. And each question uses one of several sockets,
// chosen at random.
const (
	poolSize   = 4
	socketUses = 64
	socketAge  = 10 * time.Second
)

// Limits for unanswered questions on one worker.
const (
	maxWaitingPerServer = 1024 // of one client for one server
	maxWaiting          = 4096 // of one client
)

// client has the sockets and questions of one container's address on a worker.
type client struct {
	pools, sockets, waiting int
}

// poolKey is a client and a server.
type poolKey struct {
	from   netip.Addr
	server netip.AddrPort
}

// pool has the sockets from one container to one server.
type pool struct {
	key     poolKey
	client  *client
	current []*upstream // sockets for new questions
	all     []*upstream // also sockets that only wait for answers
	waiting int
}

// upstream is one socket to a server.
type upstream struct {
	fd        int
	pool      *pool
	opened    time.Time
	used      int
	ids       []uint16 // of questions
	questions []*question
}

func (u *upstream) find(id uint16) int { return slices.Index(u.ids, id) }

func (u *upstream) add(id uint16, q *question) {
	u.used++
	u.pool.waiting++
	u.pool.client.waiting++
	u.ids = append(u.ids, id)
	u.questions = append(u.questions, q)
	q.socket = u
}

// remove removes q from its socket and the queue.
func (w *worker) remove(q *question) {
	w.waiting.remove(q)
	u := q.socket
	i := slices.Index(u.questions, q)
	last := len(u.questions) - 1
	u.ids[i], u.questions[i] = u.ids[last], u.questions[last]
	u.questions[last] = nil
	u.ids, u.questions = u.ids[:last], u.questions[:last]
	u.pool.waiting--
	u.pool.client.waiting--
	w.retireIfIdle(u)
}

// pick returns a socket for the next question, or nil and the reason.
func (w *worker) pick(key poolKey) (*upstream, Problem) {
	c, p := w.clients[key.from], w.pools[key]
	if c != nil && c.waiting >= maxWaiting || p != nil && p.waiting >= maxWaitingPerServer {
		return nil, TooMany
	}
	most := int(w.r.maxSockets.Load())
	if p == nil {
		if c == nil {
			c = new(client)
			w.clients[key.from] = c
		}
		if c.sockets >= most {
			return nil, TooMany
		}
		p = &pool{key: key, client: c}
		w.pools[key] = p
		c.pools++
	}
	p.current = slices.DeleteFunc(p.current, w.spent)
	if len(p.current) < poolSize && c.sockets < most {
		if u, err := w.dial(p); err == nil {
			return u, NoProblem
		} else if len(p.current) == 0 {
			w.r.cfg.Logger.Debug("no socket could be opened to a DNS server", "error", err)
			return nil, ServerAbsent
		}
	}
	if len(p.current) == 0 {
		return nil, TooMany
	}
	return p.current[w.random.Uint64()%uint64(len(p.current))], NoProblem
}

func (w *worker) spent(u *upstream) bool {
	return u.used >= socketUses || w.now.Sub(u.opened) >= socketAge
}

func (w *worker) dial(p *pool) (*upstream, error) {
	mark, err := w.r.cfg.dialMark(p.key.from, p.key.server.Addr())
	if err != nil {
		return nil, err
	}
	fd, err := DialUDP(p.key.from, p.key.server, mark)
	if err != nil {
		return nil, err
	}
	if err := w.watch(fd, unix.EPOLLIN, 0); err != nil {
		unix.Close(fd)
		return nil, err
	}
	u := &upstream{fd: fd, pool: p, opened: w.now}
	for fd >= len(w.sockets) {
		w.sockets = append(w.sockets, make([]*upstream, max(64, len(w.sockets)))...)
	}
	w.sockets[fd] = u
	p.current = append(p.current, u)
	p.all = append(p.all, u)
	p.client.sockets++
	return u, nil
}

// retireIfIdle closes a socket that gets no new questions and waits for no answer.
func (w *worker) retireIfIdle(u *upstream) {
	if len(u.questions) > 0 || !w.spent(u) || w.sockets[u.fd] != u {
		return
	}
	w.sockets[u.fd] = nil
	unix.Close(u.fd)
	same := func(x *upstream) bool { return x == u }
	u.pool.current = slices.DeleteFunc(u.pool.current, same)
	u.pool.all = slices.DeleteFunc(u.pool.all, same)
	u.pool.client.sockets--
}

// sweep closes sockets of containers that no longer ask.
func (w *worker) sweep() {
	for key, p := range w.pools {
		for _, u := range slices.Clone(p.all) {
			w.retireIfIdle(u)
		}
		if len(p.all) == 0 {
			delete(w.pools, key)
			if p.client.pools--; p.client.pools == 0 {
				delete(w.clients, key.from)
			}
		}
	}
}
