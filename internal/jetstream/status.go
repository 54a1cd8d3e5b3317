package jetstream

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// CheckName is the name of the feed's line in `varve status`.
const CheckName = "jetstream"

// maxBehind is how long an event may be missing in the stream, or an error may last, before the check fails.
const maxBehind = time.Minute

// maxCauses is how many different errors of one outage are logged.
const maxCauses = 5

// status is what a feed knows about the stream.
type status struct {
	stream string       // its name; empty until it was compared with the log
	atomic bool         // it allows atomic batches
	fed    log.Revision // the newest revision of this log that it has got
	unsure bool         // it has deleted the last event, so it may have got more than fed
	// lacksSince is the time of the oldest record after fed; zero if there is none.
	lacksSince time.Time
	omitted    log.Revision // the last event that was too large since the agent's start; or 0
	notice     string       // the last notice in the stream; or empty
	noticed    time.Time    // when that was sent

	worked       bool  // since the agent's start
	err          error // nil while the feed works
	failingSince time.Time
}

func (f *Feed) current() status {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.status
}

func (f *Feed) update(change func(*status)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.status)
}

// report records whether the feed works. It logs a change of that, and the first few causes of an outage.
func (f *Feed) report(err error) {
	var before error
	f.update(func(s *status) {
		before = s.err
		if before == nil && err != nil {
			s.failingSince = time.Now()
		}
		s.err, s.worked = err, s.worked || err == nil
	})
	switch {
	case err != nil && len(f.causes) < maxCauses && !slices.Contains(f.causes, err.Error()):
		f.causes = append(f.causes, err.Error())
		f.Logger.Warn("the JetStream feed fails; the agent keeps trying, and `varve status` shows how far it is", "error", err)
	case err == nil && before != nil:
		f.causes = nil
		f.Logger.Info("the JetStream feed works again")
	}
}

// watchLag finds out since when the stream lacks a record. It runs beside the feed, which may be waiting for a server.
func (f *Feed) watchLag(ctx context.Context) {
	for timing.Sleep(ctx, f.pause()) {
		var since time.Time
		// A node that is unsure cannot see the lag, but the leader reports it.
		if s := f.current(); s.fed < f.Log.View().Revision() && (!s.unsure || f.Leads()) {
			if r, err := f.Past.Record(ctx, max(s.fed+1, f.Log.First())); err == nil {
				since = time.Unix(0, min(r.TimeNS, time.Now().UnixNano()))
			} else {
				since = s.lacksSince
				if since.IsZero() {
					since = time.Now()
				}
			}
		}
		f.update(func(s *status) { s.lacksSince = since })
	}
}

// Fed returns the newest revision that the stream is known to have got. It returns at once.
func (f *Feed) Fed() log.Revision { return f.current().fed }

// Behind returns the age of the oldest record that the stream is not known to have got, or 0. It returns at once.
func (f *Feed) Behind() time.Duration { return timing.Age(f.current().lacksSince) }

// Checks implements [component.Checker].
func (f *Feed) Checks() []component.Check { return []component.Check{{Name: CheckName, Run: f.check}} }

// check bears an error for maxBehind, unless the feed has never worked.
func (f *Feed) check(context.Context) (string, error) {
	s, behind := f.current(), f.Behind().Round(time.Second)
	switch {
	case s.stream == "" && s.err != nil:
		return "", fmt.Errorf("%s: %w", f.URLs, s.err)
	case s.stream == "":
		return "connecting to " + f.URLs, nil
	}
	text := fmt.Sprintf("stream %s has the log up to revision %d", s.stream, s.fed)
	switch head := f.Log.View().Revision(); {
	case s.unsure && !f.Leads():
		text = fmt.Sprintf("stream %s has deleted the last event; `varve status` on the leader shows the lag", s.stream)
	case s.fed < head:
		text += fmt.Sprintf(" of %d, %s behind", head, behind)
	}
	if first := f.Log.First(); s.fed+1 < first && s.err != nil && !f.Fetching() {
		text += fmt.Sprintf("; retention has deleted the revisions %d to %d", s.fed+1, first-1)
	}
	if s.notice != "" {
		text += fmt.Sprintf("; at %s: %s", s.noticed.UTC().Format(time.RFC3339), s.notice)
	}
	if s.omitted != 0 {
		text += fmt.Sprintf("; revision %d was too large, so it has only its hash", s.omitted)
	}
	if !s.atomic {
		text += "; it gets one event per round trip, unless you set its allow_atomic"
	}
	overdue := behind > maxBehind || time.Since(s.failingSince) > maxBehind
	switch {
	case s.err != nil && (!s.worked || overdue):
		return "", fmt.Errorf("%s; %w", text, s.err)
	case s.err != nil:
		return fmt.Sprintf("%s; %v", text, s.err), nil
	case behind > maxBehind && f.Leads():
		return "", fmt.Errorf("%s; this node is sending the rest", text)
	case behind > maxBehind:
		return "", fmt.Errorf("%s; see `varve status` on the leader, which needs the same --jetstream", text)
	}
	return text, nil
}
