package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/log"
)

// cursor says how the feed continues.
type cursor struct {
	next  log.Revision // the next event to send
	after uint64       // the sequence of the last message on the cluster's subjects
	// notice must be sent before the next event; zero: none.
	notice notice
	// encoded has the messages from next on, as far as they are ready.
	encoded []*nats.Msg
}

// locate compares the stream with the log, and puts the result into the status.
func (f *Feed) locate(ctx context.Context, s *stream) (c cursor, err error) {
	newest, err := s.last(ctx, s.all())
	if err != nil {
		return c, err
	}
	sent, exact, err := f.lastSent(ctx, s, newest)
	if err != nil {
		return c, err
	}
	c = cursor{next: sent.Revision + 1, after: newest.Sequence}
	switch epoch := f.Log.View().Recovery().Epoch; {
	case exact:
	case epoch != sent.Epoch: // the deleted messages may have had events that the restore has dropped
		c.notice = unsureRewind(epoch, sent.Revision)
	default:
		c.notice = notice{Kind: noticeRestart, Message: "the stream no longer has the last event that it got, so the next events may be repeats"}
	}
	if sent.Revision != 0 {
		if err := f.compare(ctx, s, sent, &c); err != nil {
			return c, err
		}
	}
	if exact && c.next == sent.Revision+1 {
		f.remember(s, sent, max(s.State.Last, sent.Sequence))
	}
	fed := c.next - 1
	if first := f.Log.First(); c.next < first {
		if f.Fetching() {
			return c, fmt.Errorf("the stream needs revision %d, and this node is still fetching the revisions before %d from other voters",
				c.next, first)
		}
		lost := fmt.Sprintf("retention deleted the revisions %d to %d before they were sent", c.next, first-1)
		if !exact {
			lost = fmt.Sprintf("retention deleted the revisions %d to %d, which may not have been sent", c.next, first-1)
		}
		if c.notice.Kind != "" {
			lost = c.notice.Message + "; " + lost
		}
		if c.notice.Kind != noticeRewind {
			c.notice.Kind = noticeGap
		}
		c.next, c.notice.Message = first, lost
	}
	c.notice.Next = c.next

	told, err := s.last(ctx, s.subject+"."+noticeKind)
	if err != nil {
		return c, err
	}
	var last notice
	if json.Unmarshal(told.Data, &last) == nil && last == c.notice && told.Sequence > sent.Sequence {
		c.notice = notice{} // a leader has sent it already
	}
	f.update(func(now *status) {
		now.stream, now.atomic, now.fed, now.unsure = s.Config.Name, s.Config.Atomic, fed, !exact
		now.notice, now.noticed = last.Message, told.Time
	})
	return c, nil
}

// compare checks that this log may continue after the event that was sent last. If a restore has dropped that
// event, compare moves the cursor back.
func (f *Feed) compare(ctx context.Context, s *stream, sent position, c *cursor) error {
	if sent.Epoch >= f.Log.View().Recovery().Epoch { // the leader may have sent it before this node got it
		soon, cancel := context.WithTimeout(ctx, f.Interval)
		_ = f.Log.Wait(soon, sent.Revision) // the cases below handle a log that is still behind
		cancel()
	}
	view := f.Log.View()
	recovery := view.Recovery()
	mayContinue := recovery.Epoch > sent.Epoch
	if !mayContinue && recovery.Epoch > 0 { // a restore of an older backup repeats the number of an epoch
		began, err := f.Past.Record(ctx, recovery.Revision)
		if err != nil && !errors.Is(err, log.ErrCompacted) {
			return err
		}
		mayContinue = err == nil && time.Unix(0, began.TimeNS).After(sent.Stored)
	}
	same, known, err := f.has(ctx, sent)
	diverged := known && !same
	switch {
	case err != nil:
		return err
	case !diverged && (mayContinue || recovery.Epoch == sent.Epoch):
		return nil
	case !mayContinue && sent.Epoch == recovery.Epoch && sent.Revision > view.Revision():
		return fmt.Errorf("stream %s has revision %d, but this node only %d; "+
			"if the node is not behind, another cluster uses %s, and this one needs its own --jetstream-subject",
			s.Config.Name, sent.Revision, view.Revision(), s.all())
	case !mayContinue:
		return fmt.Errorf("stream %s has revision %d of epoch %d from another log; "+
			"another cluster, or a restored copy of this one, uses %s, so give this one its own --jetstream-subject",
			s.Config.Name, sent.Revision, sent.Epoch, s.all())
	}
	common, err := f.lastCommon(ctx, s, sent)
	c.next = common + 1
	c.notice = notice{
		Kind:    noticeRewind,
		Message: fmt.Sprintf("the cluster was restored; the events of epoch %d replace the revisions after %d", recovery.Epoch, common),
	}
	if common == 0 {
		c.notice = unsureRewind(recovery.Epoch, common)
	}
	return err
}

// unsureRewind is the notice after a restore, if the stream no longer shows which of its events the log has dropped.
func unsureRewind(epoch uint64, after log.Revision) notice {
	return notice{Kind: noticeRewind, Message: fmt.Sprintf(
		"the cluster was restored, and the stream no longer shows where the logs part; "+
			"the events of epoch %d repeat or replace the revisions after %d", epoch, after)}
}

// has reports whether this log has the event at p. known is false if retention has deleted what would tell.
func (f *Feed) has(ctx context.Context, p position) (same, known bool, err error) {
	if view := f.Log.View(); p.Revision >= view.Revision() { // retention may have deleted even the newest record
		return p.Revision == view.Revision() && p.Chain == view.Chain(), true, nil
	}
	first := f.Log.First()
	if p.Revision+1 < first {
		return false, false, nil
	}
	r, err := f.Past.Record(ctx, max(p.Revision, first))
	if r.Revision > p.Revision {
		return r.Chain == log.Next(p.Chain, log.Leaf(r.Event)), true, err
	}
	return r.Chain == p.Chain, true, err
}

// lastCommon returns the newest revision that the stream and this log share, or 0. It searches the epoch of the
// event at, and then the earlier epochs in the stream.
func (f *Feed) lastCommon(ctx context.Context, s *stream, at position) (log.Revision, error) {
	replacedFrom := log.Revision(math.MaxUint64) // later epochs in the stream have replaced these revisions
	shared := func(p position) (bool, error) {
		same, known, err := f.has(ctx, p)
		return (same || !known) && p.Revision < replacedFrom, err
	}
	for {
		p, err := s.lastEvent(ctx, at.Sequence, func(p position) (bool, error) {
			if p.Epoch != at.Epoch {
				return true, nil
			}
			return shared(p)
		})
		if err != nil || p.Revision == 0 {
			return 0, err
		}
		following, err := s.firstEvent(ctx, p.Sequence+1, at.Sequence+1)
		if err != nil {
			return 0, err
		}
		if following.Revision != 0 {
			replacedFrom = min(replacedFrom, following.Revision)
		}
		if ok, err := shared(p); ok || err != nil {
			return p.Revision, err
		}
		at = p
	}
}
