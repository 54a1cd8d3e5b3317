package past

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"runtime"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/log"
)

// A verification divides the log into stretches, and replays each on a core of its own (ADR 118). A stretch begins at a
// checkpoint, which nobody has checked yet. Its result counts only if the stretch before it has led to the same state.

// stretch is a part of a verification.
type stretch struct {
	from, to    log.Revision
	checkpoints []log.Revision // after from, and up to to

	began, ended log.Hash // see sumOf
	state        *fsm.State
	compared     int
	err          error
	done         chan struct{}
}

// agentStretches limits the stretches in a running agent, since each has a whole state in memory.
const agentStretches = 2

// stretches divides the revisions from one to another evenly, as far as the checkpoints between them allow it.
func (p *Past) stretches(from, last log.Revision) []*stretch {
	count := log.Revision(runtime.GOMAXPROCS(0))
	if _, running := p.Log.(viewer); running {
		count = min(count, agentStretches)
	}
	all := []*stretch{{from: from, to: last}}
	for _, at := range p.checkpointsUpTo(last) {
		if at <= from {
			continue
		}
		s := all[len(all)-1]
		s.checkpoints = append(s.checkpoints, at)
		if at < last && (at-from)*count >= (last-from)*log.Revision(len(all)) {
			s.to, all = at, append(all, &stretch{from: at, to: last})
		}
	}
	return all
}

// replayAll replays the records after a state up to last, and compares each checkpoint on the way. Result and error are
// those of one replay from beginning to end.
func (p *Past) replayAll(ctx context.Context, state *fsm.State, last log.Revision) (_ *fsm.State, compared int, err error) {
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	all := p.stretches(state.View().Revision(), last)
	for _, s := range all[1:] {
		s.done = make(chan struct{})
		work.Go(func() {
			defer close(s.done)
			if start, err := p.checkpoint(ctx, s.from); err == nil {
				s.began = sumOf(start.View())
				p.replayStretch(ctx, s, start, last)
			}
		})
	}
	for i, s := range all {
		if i > 0 {
			<-s.done
		}
		if i == 0 || s.began.IsZero() || s.began != all[i-1].ended {
			p.replayStretch(ctx, s, state, last)
		}
		state, compared, s.state = s.state, compared+s.compared, nil
		if s.err != nil {
			return nil, compared, s.err
		}
	}
	return state, compared, nil
}

// replayStretch sets the results of a stretch.
func (p *Past) replayStretch(ctx context.Context, s *stretch, state *fsm.State, last log.Revision) {
	s.state, s.compared = state, 0
	for _, at := range s.checkpoints {
		s.err = replay.Run(ctx, p.Log, at, state)
		if s.err == nil {
			s.err = p.compare(ctx, at, state.View())
		}
		if s.err != nil {
			return
		}
		s.compared++
	}
	s.err = replay.Run(ctx, p.Log, s.to, state)
	if s.to < last {
		s.ended = sumOf(state.View())
	}
}

// sumOf returns the SHA-256 of a state's snapshot, or zero if it cannot be written. Unlike the digest, it proves that two
// states are equal.
func sumOf(v fsm.View) log.Hash {
	h := sha256.New()
	if v.WriteSnapshot(h) != nil {
		return log.Hash{}
	}
	return log.Hash(h.Sum(nil))
}

// hasBytesOf reports whether a checkpoint is the snapshot of a state, byte for byte. That is much faster than loading it.
func (p *Past) hasBytesOf(at log.Revision, v fsm.View) bool {
	r, err := p.Checkpoints.OpenCheckpoint(at) // the caller loads it, and reports that
	if err != nil {
		return false
	}
	defer r.Close()
	if v.Revision() != at || v.WriteSnapshot(&comparer{r: r}) != nil {
		return false
	}
	_, err = io.ReadFull(r, make([]byte, 1))
	return errors.Is(err, io.EOF)
}

// comparer is a writer that fails unless a reader has the same bytes.
type comparer struct {
	r   io.Reader
	buf []byte
}

func (c *comparer) Write(b []byte) (int, error) {
	c.buf = slices.Grow(c.buf[:0], len(b))[:len(b)]
	if _, err := io.ReadFull(c.r, c.buf); err != nil {
		return 0, err
	}
	if !bytes.Equal(b, c.buf) {
		return 0, errors.New("the bytes differ")
	}
	return len(b), nil
}
