package stream

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

const (
	// requestWorkers is how many requests are answered at once.
	requestWorkers = 2
	// answerBytes is the size at which an answer ends; its last block may exceed it.
	answerBytes = 512 << 10
	// blockBytes is how many bytes of records are compressed together.
	blockBytes = 64 << 10
	// maxTransfers is how many followers can get records or states at the same time. Each has one answer in
	// memory, so this limits the memory. A transfer ends if its follower sends no request for transferTime.
	maxTransfers = 32
	transferTime = 5 * time.Second
)

// answerAll answers requests until ctx ends.
func (p *Publisher) answerAll(ctx context.Context, questions <-chan *nats.Msg) {
	for {
		select {
		case q := <-questions:
			name, what, _ := strings.Cut(strings.TrimPrefix(q.Subject, prefixAsk), ".")
			if !strings.HasPrefix(q.Reply, prefixTo+name+".") {
				continue // ignore it: the answer would go to another follower
			}
			a, err := p.answer(ctx, name, what, q.Data)
			if err != nil {
				a = refusal(err)
			}
			if err := q.RespondMsg(a); err != nil {
				p.logger.Debug("a worker got no answer and will ask again", "error", err)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (p *Publisher) answer(ctx context.Context, name, what string, question []byte) (*nats.Msg, error) {
	if what == askHead {
		return &nats.Msg{Data: p.head.encode(p.log.View())}, nil
	}
	if !p.limiter.enter(name, time.Now()) {
		return nil, errBusy
	}
	var a *nats.Msg
	var whole bool // the answer is complete, so the follower will not ask for more
	var err error
	switch what {
	case askRead:
		var q readRequest
		if err = json.Unmarshal(question, &q); err == nil {
			a, whole, err = p.readShared(ctx, q)
		}
	case askState:
		var q stateRequest
		if err = json.Unmarshal(question, &q); err == nil {
			a, whole, err = p.states.piece(q)
		}
	default:
		err = errors.New("unknown request: " + what)
	}
	if whole || err != nil {
		p.limiter.leave(name)
	}
	return a, err
}

// readShared is read, but reads the same records only once for all followers.
func (p *Publisher) readShared(ctx context.Context, q readRequest) (a *nats.Msg, whole bool, err error) {
	if known, ok := p.answers.get(q); ok && q.First >= p.log.First() {
		return &nats.Msg{Data: known.data}, known.whole, nil
	}
	head := p.log.View().Revision()
	a, whole, err = p.read(ctx, q)
	if isFinal := !whole || q.Last <= head; isFinal && err == nil {
		p.answers.add(q, sharedAnswer{a.Data, whole})
	}
	return a, whole, err
}

// errBatchFull stops reading when an answer is full.
var errBatchFull = errors.New("enough")

// read answers with blocks of records.
func (p *Publisher) read(ctx context.Context, q readRequest) (a *nats.Msg, whole bool, err error) {
	a = &nats.Msg{}
	var before log.Hash
	var batch []log.Record
	var blocks history.BlockEncoder
	size := 0
	flush := func() {
		if len(batch) > 0 {
			a.Data = append(a.Data, blocks.Encode(before, batch)...)
			before, batch, size = batch[len(batch)-1].Chain, batch[:0], 0
		}
	}
	first := max(q.First, 1)
	from := first
	if from > max(p.log.First(), 1) {
		from-- // also read the record before, for its chain value
	} else if from > 1 {
		before = p.log.History().ChainBeforeFirst()
	}
	err = p.log.Read(ctx, from, q.Last, func(r log.Record) error {
		if r.Revision < first {
			before = r.Chain
			return nil
		}
		if len(a.Data) >= answerBytes {
			return errBatchFull
		}
		r.Event = bytes.Clone(r.Event)
		batch, size = append(batch, r), size+len(r.Event)
		if size >= blockBytes {
			flush()
		}
		return nil
	})
	flush()
	if errors.Is(err, errBatchFull) {
		return a, false, nil
	}
	if errors.Is(err, log.ErrCorrupt) {
		err = errLost
	}
	return a, true, err
}

// piece answers with a part of a state.
func (s *stateCache) piece(q stateRequest) (a *nats.Msg, whole bool, err error) {
	state, err := s.get(q)
	if err != nil {
		return nil, false, err
	}
	end := min(q.Offset+answerBytes, len(state.Compressed))
	a = nats.NewMsg("")
	a.Header.Set(headerRevision, strconv.FormatUint(uint64(state.Revision), 10))
	a.Header.Set(headerSize, strconv.Itoa(len(state.Compressed)))
	a.Data = state.Compressed[q.Offset:end]
	return a, end == len(state.Compressed), nil
}

// transferLimiter limits how many followers are served at a time.
type transferLimiter struct {
	mu     sync.Mutex
	inside map[string]time.Time // time of each follower's last request
}

func (g *transferLimiter) enter(name string, now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, in := g.inside[name]; !in && len(g.inside) >= maxTransfers {
		for other, at := range g.inside {
			if now.Sub(at) > transferTime {
				delete(g.inside, other)
			}
		}
		if len(g.inside) >= maxTransfers {
			return false
		}
	}
	if g.inside == nil {
		g.inside = map[string]time.Time{}
	}
	g.inside[name] = now
	return true
}

func (g *transferLimiter) leave(name string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.inside, name)
}
