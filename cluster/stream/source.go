package stream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/raftlog"
)

const (
	// idleTimeout is how long a voter may be silent before the worker changes to another one.
	idleTimeout = 4 * headEvery
	// maxLag is how long a voter may lack a revision of the leader before the worker changes to another one.
	maxLag = 2 * headEvery
	// leaderSilence is how long the leader's last revision counts. Without a leader, no voter may ever get it.
	leaderSilence = 10 * time.Second
	// answerTime is how long an answer may take.
	answerTime = 15 * time.Second
	// maxReconnectPause is the longest pause before the worker connects to the next voter. The pause is random,
	// so that the followers of a stopped voter do not all connect at the same time.
	maxReconnectPause = 2 * time.Second
	maxBusyPause      = 500 * time.Millisecond
)

// Config has the settings of a Source.
type Config struct {
	// Dial connects to a voter. After an error it should choose another one.
	Dial func(ctx context.Context) (net.Conn, error)
	// Own is this node's state. The Source compares it with the voter's whenever both are at the same
	// revision; see Health.Diverged. Optional.
	Own    *raftlog.Latest
	Logger *slog.Logger
}

// Source reads the log from the voters, for a worker. It uses one connection for everything.
type Source struct {
	Config

	connecting sync.Mutex
	conn       *nats.Conn
	closed     bool

	mu       sync.Mutex
	health   Health
	expected log.Revision // the leader has this revision
	since    time.Time    // when the leader said so
	told     time.Time    // of the last call of Expect
}

var _ raftlog.Source = (*Source)(nil)

// Health says how far this node is behind the voters.
type Health struct {
	Heard time.Time // time of the last message from a voter
	Head  Head      // the voter's head at that time
	// Diverged is set if this node's state differs from the voter's at the same revision.
	Diverged error
}

// NewSource returns a Source. It connects when it is first used.
func NewSource(config Config) *Source { return &Source{Config: config} }

// Close closes the connection. The Source cannot be used any more.
func (s *Source) Close() {
	s.connecting.Lock()
	defer s.connecting.Unlock()
	s.closed = true
	if s.conn != nil {
		s.conn.Close()
	}
}

// Health returns what is known from the last message of a voter.
func (s *Source) Health() Health {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.health
}

// Expect tells the Source a revision that the leader has. A voter whose disk is full or hangs, or that is cut off from
// the others, still sends heads, but no new records. The Source leaves a voter that does not reach the revision soon.
func (s *Source) Expect(revision log.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// An older revision stays until the voter has it. The leader's revision goes back only after a recovery.
	if s.health.Head.Revision >= s.expected || revision < s.expected {
		s.expected, s.since = revision, time.Now()
	}
	s.told = time.Now()
}

// connected returns the connection, and opens a new one if it has ended.
func (s *Source) connected(ctx context.Context) (*nats.Conn, error) {
	s.connecting.Lock()
	defer s.connecting.Unlock()
	if s.closed {
		return nil, net.ErrClosed
	}
	if s.conn != nil && s.conn.IsConnected() {
		return s.conn, nil
	}
	c, err := s.Dial(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect to a voter: %w", err)
	}
	name := newName()
	s.conn, err = nats.Connect("", nats.InProcessServer(dialled{c}), nats.UserInfo(name, ""), nats.CustomInboxPrefix(prefixTo+name),
		nats.NoReconnect(), nats.Timeout(answerTime))
	if err != nil {
		c.Close()
		s.conn = nil
		return nil, fmt.Errorf("connect to voter %s: %w", c.RemoteAddr(), err)
	}
	return s.conn, nil
}

// dialled passes a connection made by Dial to the NATS client.
type dialled struct{ conn net.Conn }

// InProcessConn implements nats.InProcessConnProvider.
func (d dialled) InProcessConn() (net.Conn, error) { return d.conn, nil }

// ask sends a request to the connected voter. If there is no answer, it closes the connection, and the next
// request goes to another voter.
func (s *Source) ask(ctx context.Context, what string, question any) (*nats.Msg, error) {
	b, err := json.Marshal(question)
	if err != nil {
		return nil, err
	}
	for {
		c, err := s.connected(ctx)
		if err != nil {
			return nil, err
		}
		limited, cancel := context.WithTimeout(ctx, answerTime)
		answer, err := c.RequestWithContext(limited, prefixAsk+c.Opts.User+"."+what, b)
		cancel()
		if err != nil {
			if ctx.Err() == nil {
				c.Close()
			}
			return nil, fmt.Errorf("ask a voter: %w", err)
		}
		if err = refused(answer); !errors.Is(err, errBusy) {
			return answer, err
		}
		if !pause(ctx, maxBusyPause) {
			return nil, ctx.Err()
		}
	}
}

// pause waits for a random part of most. It returns false if ctx ends first.
func pause(ctx context.Context, most time.Duration) bool {
	return timing.Sleep(ctx, rand.N(most))
}

// Read implements raftlog.Source.
func (s *Source) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	for first <= last {
		answer, err := s.ask(ctx, askRead, readRequest{First: first, Last: last})
		if err != nil {
			return fmt.Errorf("read revision %d: %w", first, err)
		}
		if len(answer.Data) == 0 {
			return nil
		}
		records, err := decode(answer.Data)
		if err != nil {
			return err
		}
		for _, r := range records {
			if r.Revision != first {
				return &log.CorruptError{Revision: first, What: fmt.Sprintf("a voter answered with revision %d", r.Revision)}
			}
			if err := fn(r); err != nil {
				return err
			}
			first++
		}
	}
	return nil
}

// decode reads all blocks of a message.
func decode(b []byte) (records []log.Record, err error) {
	for len(b) > 0 {
		var some []log.Record
		if some, b, err = history.DecodeBlock(b); err != nil {
			return nil, fmt.Errorf("a message from a voter: %w", err)
		}
		records = append(records, some...)
	}
	return records, nil
}

// Follow implements raftlog.Source. If a voter stops or is silent, it continues with another one.
func (s *Source) Follow(ctx context.Context, fn func([]log.Record) error) error {
	for told := false; ; {
		var failed error
		before := s.Health().Heard
		err := s.follow(ctx, func(records []log.Record) error {
			failed = fn(records)
			return failed
		})
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case failed != nil:
			return failed
		}
		if s.Health().Heard != before || !told {
			told = true
			s.Logger.Warn("the connection to a voter ended; trying other voters", "error", err)
		}
		if !pause(ctx, maxReconnectPause) {
			return ctx.Err()
		}
	}
}

// follow follows one voter.
func (s *Source) follow(ctx context.Context, fn func([]log.Record) error) error {
	c, err := s.connected(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	sub, err := c.SubscribeSync(subjectsLog)
	if err != nil {
		return err
	}
	f := following{s, fn, 0}
	now, err := s.ask(ctx, askHead, nil)
	for err == nil {
		if now.Subject == subjectRecords {
			err = f.records(now.Data)
		} else {
			err = f.head(ctx, now.Data)
		}
		if err == nil {
			now, err = next(ctx, sub)
		}
	}
	return err
}

// next waits for a message. If messages were dropped because this node was too slow, the later ones show the
// gap.
func next(ctx context.Context, sub *nats.Subscription) (*nats.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, idleTimeout)
	defer cancel()
	for {
		m, err := sub.NextMsgWithContext(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			err = fmt.Errorf("the voter has been silent for %v", idleTimeout)
		}
		if !errors.Is(err, nats.ErrSlowConsumer) {
			return m, err
		}
	}
}

// following passes a voter's records to fn.
type following struct {
	source *Source
	fn     func([]log.Record) error
	last   log.Revision // the last revision passed to fn
}

func (f *following) records(b []byte) error {
	records, err := decode(b)
	if err != nil || len(records) == 0 {
		return err
	}
	f.last = records[len(records)-1].Revision
	return f.fn(records)
}

// head handles a head: it compares the states. If the head is newer than the last record, messages were
// dropped, or there were older records. Then it reads the missing ones.
func (f *following) head(ctx context.Context, b []byte) error {
	s := f.source
	var h Head
	if err := json.Unmarshal(b, &h); err != nil {
		return fmt.Errorf("the voter's head: %w", err)
	}
	if h.Revision > f.last {
		err := s.Read(ctx, h.Revision, h.Revision, func(r log.Record) error {
			f.last = r.Revision
			return f.fn([]log.Record{r})
		})
		if err != nil {
			return err
		}
	}
	if err := s.checkLag(ctx, h.Revision); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	health := Health{Heard: time.Now(), Head: h}
	if view, ok := s.Own.View(); ok {
		health.Diverged = h.compare(view)
	}
	if health.Diverged != nil && s.health.Diverged == nil {
		s.Logger.Error("the state of this node differs from that of the voters", "error", health.Diverged)
	}
	s.health = health
	return nil
}

// checkLag returns an error if the voter has lacked a revision of the leader for too long. has is from its last head.
func (s *Source) checkLag(ctx context.Context, has log.Revision) error {
	s.mu.Lock()
	expected, due := s.expected, time.Since(s.since) > maxLag && time.Since(s.told) < leaderSilence
	s.mu.Unlock()
	if has >= expected || !due {
		return nil
	}
	answer, err := s.ask(ctx, askHead, nil) // that head may have waited here, while this node was catching up
	if err != nil {
		return err
	}
	var now Head
	if err := json.Unmarshal(answer.Data, &now); err != nil || now.Revision >= expected {
		return err
	}
	return fmt.Errorf("the voter stays at revision %d, but the leader has %d", now.Revision, expected)
}

// compare returns an error if a state at the same revision differs.
func (h *Head) compare(view fsm.View) error {
	if view.Revision() != h.Revision || view.Digest() == h.Digest {
		return nil
	}
	names := fsm.TableNames()
	for i, hash := range view.TableHashes() {
		if theirs, known := h.Tables[names[i]]; known && theirs != hash {
			return fmt.Errorf("at revision %d the table of %s differs from the voter's; upgrade this node to the voters' version, or let it join again", h.Revision, names[i])
		}
	}
	return fmt.Errorf("at revision %d the state's digest is %s, the voter's is %s; upgrade this node to the voters' version, or let it join again", h.Revision, view.Digest(), h.Digest)
}
