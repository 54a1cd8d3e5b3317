package stream

import (
	"context"
	"errors"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

const (
	// batchBytes is the size at which a message of records ends, even if more are waiting.
	batchBytes = 256 << 10
	// headEvery is how often a voter sends its head to all followers.
	headEvery = time.Second
	// roundPerFollower is how long a round takes for each follower, and maxRound is the longest round. Sending a
	// message to one follower takes some 50 µs, so up to a thousand of them need a fifth of a core.
	roundPerFollower = 250 * time.Microsecond
	maxRound         = 250 * time.Millisecond
)

// dueHead is a head that followers must get directly after the record with its revision, so that they can
// compare their state with it. The zero value: none is due.
type dueHead struct {
	revision log.Revision
	encoded  []byte
}

// publish sends new records, and the head once a second, until ctx ends or the log fails. After a quiet time,
// all groups get a record at once. Then it makes rounds, until no record has arrived during a whole round.
func (p *Publisher) publish(ctx context.Context) error {
	second := timing.NewTicker(headEvery)
	defer second.Stop()
	var seen log.Revision // all groups have the records up to here
	for quiet := true; ; {
		changed := p.log.Changed()
		if newest, _ := p.log.Head(); newest == seen {
			quiet = true
			select {
			case <-changed:
			case <-second.C:
				if err := p.round(ctx, 0, true); err != nil {
					return err
				}
			case <-ctx.Done():
				return ctx.Err()
			}
			continue
		}
		if quiet {
			quiet = false
			if err := p.round(ctx, 0, false); err != nil {
				return err
			}
		}
		withHead := false
		select {
		case <-second.C:
			withHead = true
		default:
		}
		seen, _ = p.log.Head()
		if err := p.round(ctx, min(maxRound, time.Duration(p.Followers())*roundPerFollower), withHead); err != nil {
			return err
		}
	}
}

// round gives each group a turn, in which it gets all records that it does not have yet. The turns are spread evenly
// over long, so that records gather for each group, and appends get the CPU between the turns.
func (p *Publisher) round(ctx context.Context, long time.Duration, withHead bool) (err error) {
	if err := errors.Join(ctx.Err(), p.log.Err()); err != nil {
		return err
	}
	began, groups := time.Now(), p.groups.list()
	var head dueHead
	if withHead && followersOf(groups) > 0 {
		view := p.log.View()
		head = dueHead{view.Revision(), p.head.encode(view)}
		err = p.log.Wait(ctx, head.revision) // a View may be published before its records
	}
	slot := long / time.Duration(len(groups))
	for i := 0; i < len(groups) && err == nil; i++ {
		if long >= time.Millisecond { // timers are too coarse for shorter rounds
			p.awaitTurn(ctx, began.Add(time.Duration(i+1)*slot), slot)
		}
		err = p.turn(ctx, groups[i], head)
	}
	return err
}

// awaitTurn waits until a time. If the log is committing appends then, it waits for them, but ends at most
// patience after that time.
func (p *Publisher) awaitTurn(ctx context.Context, at time.Time, patience time.Duration) {
	timing.Sleep(ctx, time.Until(at))
	if changed := p.log.Changed(); p.log.Committing() {
		limit := time.NewTimer(time.Until(at.Add(patience)))
		defer limit.Stop()
		select {
		case <-changed:
		case <-limit.C:
		}
	}
}

// turn sends to a group what it does not have yet.
func (p *Publisher) turn(ctx context.Context, g *group, head dueHead) error {
	newest, chain := p.log.Head()
	if g.followers() == 0 {
		g.sent, g.chain = newest, chain
		return nil
	}
	if head.encoded != nil {
		if err := p.send(ctx, g, head.revision); err != nil {
			return err
		}
		p.broadcast(g, subjectHead, head.encoded)
	}
	return p.send(ctx, g, newest)
}

// send sends the records up to last to a group.
func (p *Publisher) send(ctx context.Context, g *group, last log.Revision) error {
	for g.sent < last {
		batch, events := p.batch[:0], p.events[:0]
		err := p.log.ReadRecent(ctx, g.sent+1, last, func(r log.Record) error {
			events = append(events, r.Event...)
			r.Event = events[len(events)-len(r.Event):]
			if batch = append(batch, r); len(events) >= batchBytes {
				return errBatchFull
			}
			return nil
		})
		p.batch, p.events = batch, events
		lacks := errors.Is(err, history.ErrNotFetched) || errors.Is(err, log.ErrCorrupt) || errors.Is(err, log.ErrCompacted)
		if err != nil && !lacks && !errors.Is(err, errBatchFull) {
			return err
		}
		if len(batch) == 0 { // as after a snapshot; the followers see the gap, and read these records from some voter
			g.sent, g.chain = p.log.Head()
			return nil
		}
		p.broadcast(g, subjectRecords, p.blocks.Encode(g.chain, batch))
		g.sent, g.chain = batch[len(batch)-1].Revision, batch[len(batch)-1].Chain
	}
	return nil
}

func (p *Publisher) broadcast(g *group, subject string, data []byte) {
	if err := g.client.Publish(subject, data); err != nil {
		p.logger.Warn("a message to the workers was lost; they will read the missing records", "subject", subject, "error", err)
	}
}
