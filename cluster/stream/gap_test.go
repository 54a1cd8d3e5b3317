package stream

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/raftlog"
)

// withGap is a voter that has got the revision 5 only with a snapshot.
type withGap struct{ *raftlog.Log }

var errGap = errors.Join(history.ErrNotFetched, &log.CorruptError{Revision: 5, What: "not here"})

func (l withGap) Read(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return l.Log.Read(ctx, first, last, func(r log.Record) error {
		if r.Revision == 5 {
			return errGap
		}
		return fn(r)
	})
}

func (l withGap) ReadRecent(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error {
	return l.Read(ctx, first, last, fn)
}

func TestAVoterWithAGapGoesOnPublishing(t *testing.T) {
	voter := openVoter(t)
	s := newStation(t, withGap{voter})
	source := NewSource(Config{Dial: s.dial, Logger: slog.New(slog.DiscardHandler)})
	defer source.Close()
	if _, err := source.connected(t.Context()); err != nil {
		t.Fatal(err)
	}
	testwait.True(t, "a follower", func() bool { return s.publisher.Followers() == 1 })
	fill(t, voter, 10)
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	defer cancel()
	err := source.Follow(ctx, func(records []log.Record) error {
		if last := records[len(records)-1].Revision; last > 10 {
			return io.EOF
		}
		fill(t, voter, 1)
		return nil
	})
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	if err := source.Read(ctx, 3, 7, func(log.Record) error { return nil }); !errors.Is(err, log.ErrCorrupt) {
		t.Errorf("the follower cannot tell a gap from a failure: %v", err)
	}
}
