package reach

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/replay"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/kit/lagnote"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/timeline"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// monitorSpan is how many events a monitor follows before it begins again. Then its state shares the log's rows again, and its
// timelines forget the past.
const monitorSpan = 200_000

// A burst of appends must not wait for the processor. So a round stops after roundTime, unless the monitor has been behind
// for longer than patience. It looks at the clock after each chunk of events.
const (
	roundTime = 50 * time.Millisecond
	patience  = time.Minute
	chunk     = 256
)

// monitor checks each change against the assertions. It replays the log into a state of its own, so no append waits for it.
type monitor struct {
	log interface {
		replay.Reader
		View() fsm.View
	}
	records    *past.Past // has the profiles of a recorded CNI
	tunnelPort uint16
	logger     *slog.Logger

	seen       fsm.View // of the last round that has caught up
	seenAt     time.Time
	began      log.Revision
	state      *fsm.State // nil while there is no assertion
	checker    *assertion.Checker
	unenforced *timeline.Unenforced // that of checker
	batch      batch
	counts     map[fsm.EndpointRef]uint64

	last atomic.Pointer[monitored]
}

// monitored is the result of a round.
type monitored struct {
	revision log.Revision
	statuses []assertion.Status
	// counts says how often each assertion has begun to be violated.
	counts map[fsm.EndpointRef]uint64
}

// round checks the changes since the last one. Before the first round, the caller must set m.seen.
func (m *monitor) round(ctx context.Context) {
	head := m.log.View()
	switch {
	case !head.HasAssertions():
		m.seen = head
		m.state, m.checker = nil, nil
		m.last.Store(nil)
		return
	case m.state == nil:
		m.begin(ctx, m.seen)
	case head.Revision() == m.seen.Revision():
		m.seenAt = time.Now()
		return
	}
	isCurrent, err := m.follow(ctx, head.Revision())
	switch {
	case ctx.Err() != nil, err == nil && !isCurrent:
		return
	case err != nil:
		m.logger.Warn("some changes were not checked against the assertions", "after", m.seen.Revision(), "until", head.Revision(), "error", err)
		m.begin(ctx, head)
	}
	m.checker.Step(m.state, head.TimeNS())
	maps.DeleteFunc(m.counts, func(ref fsm.EndpointRef, _ uint64) bool {
		_, exists := head.Assertion(ref)
		return !exists
	})
	m.seen, m.seenAt = head, time.Now()
	m.last.Store(&monitored{head.Revision(), m.checker.Statuses(), maps.Clone(m.counts)})
	if head.Revision()-m.began > monitorSpan {
		m.begin(ctx, head)
	}
}

// begin starts from a state. What is violated there counts only for the first start.
func (m *monitor) begin(ctx context.Context, view fsm.View) {
	isFirst := m.state == nil
	m.state, m.began, m.seenAt = fsm.Resume(view), view.Revision(), time.Now()
	evaluator := newEvaluator(ctx, m.records, m.tunnelPort)
	m.checker, m.unenforced = assertion.NewChecker(evaluator), evaluator.Unenforced
	if isFirst {
		m.counts, m.checker.OnViolation = map[fsm.EndpointRef]uint64{}, m.count
	}
	m.checker.Step(m.state, view.TimeNS())
	m.checker.OnViolation = m.count
}

func (m *monitor) count(s assertion.Status) {
	m.counts[s.Ref]++
	m.logger.Warn("an assertion is violated", "assertion", s.Ref.String(), "by", s.Reason, "revision", m.state.Peek().Revision())
}

// follow replays events towards a revision, and reports whether it has reached it.
func (m *monitor) follow(ctx context.Context, last log.Revision) (bool, error) {
	step := func(next *log.Record, e *eventpb.Event) error {
		if !m.batch.continues(next, e) {
			m.checker.Step(m.state, m.state.Peek().TimeNS())
		}
		m.unenforced.Note(e)
		return nil
	}
	for began := time.Now(); m.state.Peek().Revision() < last; {
		if time.Since(began) > roundTime && time.Since(m.seenAt) < patience {
			return false, nil
		}
		to := min(last, m.state.Peek().Revision()+chunk)
		if err := replay.Observe(ctx, m.log, to, m.state, step); err != nil {
			return false, err
		}
		if m.state.Peek().Revision() != to {
			return false, errors.New("the history lacks them")
		}
	}
	return true, nil
}

// status is the line of `varve status`. It needs no round.
func (m *monitor) status(ctx context.Context) (string, error) {
	view, last := m.log.View(), m.last.Load()
	lagging := slices.Sorted(maps.Keys(lagnote.Behind(view)))
	if last != nil && last.revision == view.Revision() {
		return statusText(last.statuses, lagging)
	}
	c := assertion.NewChecker(newEvaluator(ctx, m.records, m.tunnelPort))
	c.Step(timeline.Fixed(view), view.TimeNS())
	return statusText(c.Statuses(), lagging)
}

// namedInStatus is how many assertions the line names.
const namedInStatus = 3

func statusText(all []assertion.Status, lagging []string) (string, error) {
	names := map[assertion.State][]string{}
	for _, s := range all {
		names[s.State] = append(names[s.State], fmt.Sprintf("%s (%s)", s.Ref, s.Reason))
	}
	var parts []string
	for _, state := range slices.Backward(assertion.States) {
		if state != assertion.Kept && names[state] != nil {
			parts = append(parts, fmt.Sprintf("%s: %s", state, phrase.List(names[state], namedInStatus)))
		}
	}
	switch text := strings.Join(parts, "; "); {
	case names[assertion.Violated] != nil:
		return "", fmt.Errorf("%s; `varve assertion check` names the change and its undo", text)
	case parts != nil:
		return socket.Warning + text + "; see `varve assertion check`", nil
	case len(all) > 0 && len(lagging) > 0:
		return socket.Warning + fmt.Sprintf("%d kept in the log, but an older revision is in force on %s",
			len(all), phrase.List(lagging, namedNodes)), nil
	case len(all) > 0:
		return fmt.Sprint(len(all), " kept"), nil
	}
	return "", nil
}
