package jetstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

const (
	// maxBatch is the largest atomic batch that nats-server accepts by default.
	maxBatch = 1000
	// maxBatchBytes ends a batch early, so that a slow link can carry it within answerTimeout.
	maxBatchBytes = 1 << 20
)

// errBatchFull ends the reading of records.
var errBatchFull = errors.New("the batch is full")

// encode returns the next batch, from a revision up to a View. With an error it returns the messages before the
// cause, so a caller may send these, and meets the error again afterwards.
func (f *Feed) encode(ctx context.Context, s *stream, first log.Revision, view fsm.View) (messages []*nats.Msg, err error) {
	last := first
	if s.Config.Atomic {
		last += log.Revision(f.batch) - 1
	}
	size, room := 0, s.room()
	err = f.Log.ReadRecent(ctx, first, min(last, view.Revision()), func(r log.Record) error {
		record, err := subscription.Filter{States: f.Past}.Keep(ctx, r)
		if err != nil {
			return err
		}
		m, err := eventMessage(f.Subject, record, view.Recovery().Epoch, room)
		if err != nil {
			return fmt.Errorf("revision %d: %w", r.Revision, err)
		}
		messages = append(messages, m)
		size += len(m.Data)
		if size >= maxBatchBytes {
			return errBatchFull
		}
		return nil
	})
	return messages, err
}

// send publishes the cursor's notice, or else the next events. again means that the cursor is no longer valid.
func (f *Feed) send(ctx context.Context, s *stream, c *cursor, view fsm.View) (again bool, err error) {
	if c.notice.Kind != "" {
		return false, f.sendNotice(ctx, s, c, view.Recovery().Epoch)
	}
	messages := c.encoded
	if len(messages) == 0 {
		messages, err = f.encode(ctx, s, c.next, view)
		if len(messages) == 0 {
			return false, fmt.Errorf("read the log: %w", cmp.Or(err, log.ErrCorrupt))
		}
	}
	// Encoding takes about as long as a publish, so the next batch is encoded meanwhile.
	var encoder sync.WaitGroup
	encoder.Go(func() { c.encoded, _ = f.encode(ctx, s, c.next+log.Revision(len(messages)), view) }) // the next call encodes it again
	sequence, err := s.publish(ctx, c.after, messages...)
	encoder.Wait()
	if err != nil {
		// JetStream refuses a batch without naming the message that is the cause. So a single one follows.
		_, refused := errors.AsType[*apiError](err)
		f.batch = 1
		if hasCode(err, codeWrongLast, codeWrongLastYet) || (refused && len(messages) > 1) {
			timing.Sleep(ctx, f.pause()/checksPerInterval)
			return true, nil
		}
		return false, err
	}
	f.batch = min(2*f.batch, maxBatch)
	for i, m := range messages {
		if size := m.Header.Get(headerOmitted); size != "" {
			revision := c.next + log.Revision(i)
			f.Logger.Warn("an event is too large for JetStream, which got only its hash; raise max_payload or the stream's max_msg_size",
				"revision", revision, "bytes", size)
			f.update(func(s *status) { s.omitted = revision })
		}
	}
	sent := positionOf(messages[len(messages)-1].Header, sequence, time.Now())
	c.next, c.after = sent.Revision+1, sequence
	f.remember(s, sent, sequence)
	f.sentLast = true
	f.update(func(s *status) { s.fed, s.unsure = sent.Revision, false })
	return false, nil
}

func (f *Feed) sendNotice(ctx context.Context, s *stream, c *cursor, epoch uint64) error {
	m, err := c.notice.message(f.Subject, epoch)
	if err != nil {
		return err
	}
	c.after, err = s.publish(ctx, c.after, m)
	if err != nil {
		return err
	}
	f.Logger.Warn("the JetStream feed does not continue with the next revision", "reason", c.notice.Message, "next", c.next)
	f.update(func(s *status) { s.notice, s.noticed = c.notice.Message, time.Now() })
	c.notice = notice{}
	return nil
}
