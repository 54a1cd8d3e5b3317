package logapi

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

// FetchPatience is the usual value of [Service.FetchPatience].
const FetchPatience = 5 * time.Second

// awaited returns the ranges of revisions that the node is fetching.
func (s *Service) awaited() []history.Lost {
	if s.Log.History() == nil {
		return nil
	}
	return s.Log.History().Awaited()
}

// checkFetched returns an error if the node is fetching a record of a range.
func (s *Service) checkFetched(first, last log.Revision) error {
	for _, l := range s.awaited() {
		if first <= last && l.First <= last && l.Last >= first {
			return l.Err
		}
	}
	return nil
}

// oldest returns the oldest revision that the node has or is fetching.
func (s *Service) oldest() log.Revision {
	if awaited := s.awaited(); len(awaited) > 0 {
		return min(awaited[0].First, s.Log.First())
	}
	return s.Log.First()
}

// whenFetched calls try, and again while it fails for records that the node is fetching. After s.FetchPatience the error
// is "unavailable".
func (s *Service) whenFetched(ctx context.Context, try func() error) error {
	for until := time.Now().Add(s.FetchPatience); ; {
		awaited := s.awaited()
		err := try()
		if len(awaited) > 0 && errors.Is(awaited[0].Err, log.ErrCompacted) && errors.Is(err, log.ErrCompacted) {
			err = awaited[0].Err // package past takes all before the first record for deleted
		}
		if !errors.Is(err, history.ErrNotFetched) {
			return err
		}
		if time.Now().After(until) || !timing.Sleep(ctx, 100*time.Millisecond) {
			return connect.NewError(connect.CodeUnavailable, errors.New(apierr.Message(err)))
		}
	}
}
