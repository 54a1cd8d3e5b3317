package logapi

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// checkRepeats corrects the results of events that have repeated a number in their session. One with other content
// gets a conflict, and a rejected one the first reason.
func (s *Service) checkRepeats(ctx context.Context, events []*eventpb.Event, results []log.Result) {
	for i := range results {
		e, r := events[i], &results[i]
		if r.Outcome != log.OutcomeRepeat || e.Session == 0 {
			continue
		}
		switch reason, err := s.compareRepeat(ctx, e, r.Revision); {
		case err != nil:
			*r = log.Result{Outcome: log.OutcomeConflict, Revision: s.Log.View().StreamRevision(e.Stream), Head: r.Head, Reason: err.Error()}
		case reason != "":
			r.Reason = reason
		}
	}
}

// checkNumbers returns an error if a group begins or ends with a number that another event has used. The log would
// take that event for a repeat, and apply only the rest of the group.
func (s *Service) checkNumbers(ctx context.Context, events []*eventpb.Event) error {
	if len(events) < 2 || events[0].Session == 0 {
		return nil
	}
	for _, i := range [...]int{0, len(events) - 1} {
		e := events[i]
		if revision := s.Log.View().SessionRevision(e); revision != 0 {
			if _, err := s.compareRepeat(ctx, e, revision); err != nil {
				return connect.NewError(connect.CodeAborted, fmt.Errorf("events[%d]: nothing was recorded: %w", i, err))
			}
		}
	}
	return nil
}

// compareRepeat returns an error if the record of a revision has the number of an event, but other content. Otherwise
// it returns why that record was rejected, if it was. The state has only the revision of each number, so a node that
// lacks the record cannot tell, and returns neither.
func (s *Service) compareRepeat(ctx context.Context, e *eventpb.Event, revision log.Revision) (reason string, err error) {
	record, readErr := s.Past.Record(ctx, revision)
	first, decodeErr := log.Unmarshal(record.Event)
	again, encodeErr := log.Marshal(e)
	known := errors.Join(readErr, decodeErr, encodeErr) == nil
	if known && log.Fingerprint(again, e) != log.Fingerprint(record.Event, first) {
		return "", fmt.Errorf("session_seq %d: another event has used it at revision %d; give each event its own number", e.SessionSeq, revision)
	}
	return record.Reason, nil
}
