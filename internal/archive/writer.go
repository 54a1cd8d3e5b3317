package archive

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

const (
	// DefaultInterval is how often new records are copied.
	DefaultInterval = 10 * time.Second
	// MaxBehind is how long a record may be missing in the archive before [Writer.Check] fails.
	MaxBehind = time.Minute
	// watchRounds is the number of intervals that a record must be old before a node that does not lead looks for it.
	watchRounds = 3
	// signTimeout is how long records wait for a signed head, which waits while tables are written.
	signTimeout = 10 * time.Second
	// firstAnswerTimeout is how long [Writer.Check] waits for the first listing after the agent's start.
	firstAnswerTimeout = 2 * time.Second
	// lastRoundTimeout is how long the last copy may take when the agent stops.
	lastRoundTimeout = 3 * time.Second
)

// Writer copies a node's log to an archive while the node leads. On other nodes it watches how far the archive is.
// It only reads committed records, so no append waits for it, and several writers may run at the same time.
type Writer struct {
	Archive *Archive
	Node    string
	Past    *past.Past
	View    func() fsm.View
	Leads   func() bool
	// Head signs a recent head of the log.
	Head func(context.Context) (*witness.Head, error)
	// AppendEvent, if not nil, appends any event. An archive needs a record at its end, and retention may have deleted all.
	AppendEvent func(context.Context) error
	// Interval is the time between two rounds.
	Interval time.Duration
	Logger   *slog.Logger

	signing singleflight.Group
	begun   *branch   // the branch that this writer has chosen to begin; or nil
	aliveAt time.Time // of the last sign of life
	shown   alive     // the last sign of life

	aliveKept bool // the store does not replace a sign of life
	remover   remover
	more      bool // the last round has left work

	listedAt  time.Time // of the last listing
	tail      tail      // what the next round lists of a large archive; zero: all
	listAllAt time.Time // until then the tail is enough
	findings  map[object]finding
	scrubAt   time.Time // when scrub reads the next object
	scrubbed  int

	answerOnce  sync.Once
	firstAnswer chan struct{} // guarded by mu

	mu     sync.Mutex
	status status
}

// status is what a writer knows about the archive.
type status struct {
	seen    bool         // the archive was compared with the log
	copied  log.Revision // the newest revision of this log in the archive
	missing []span       // older revisions that the archive lacks
	// lacksSince is the time of the oldest record after copied; zero if there is none.
	lacksSince   time.Time
	unusable     error     // why no cluster could start from the archive; or nil
	err          error     // of the last round
	failingSince time.Time // since when err is not nil
}

// Run works until ctx ends. Then a leader copies its last records.
func (w *Writer) Run(ctx context.Context) {
	_, _ = w.Round(ctx, false) // the status has the error; a round that writes first waits for a signed head
	var leads bool
	for pause := time.Duration(0); timing.Sleep(ctx, pause); {
		leads, pause = w.Leads(), w.Interval
		w.update(ctx, func(*status) {})
		if !w.due(leads) {
			continue
		}
		if more, err := w.Round(ctx, leads); errors.Is(err, ErrRefused) {
			pause *= watchRounds
		} else if more && err == nil {
			pause = 0
		}
	}
	if (leads || w.Leads()) && w.Copied() < w.View().Revision() {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastRoundTimeout)
		defer cancel()
		if _, err := w.Round(last, true); err != nil {
			w.Logger.Warn("the agent stops, and the archive may lack the newest events", "error", err)
		}
	}
}

// due reports whether there is a reason to ask the archive.
func (w *Writer) due(leads bool) bool {
	s := w.current()
	failing := s.err != nil || s.unusable != nil
	switch {
	case !s.seen || failing || w.more:
		return true
	case leads:
		return !s.lacksSince.IsZero() || w.aliveDue()
	}
	return w.Behind() >= watchRounds*w.Interval || time.Since(w.listedAt) >= aliveRounds*w.Interval
}

func (w *Writer) aliveDue() bool { return time.Since(w.aliveAt) >= aliveRounds*w.Interval }

// Round compares the archive with the log. With write it then copies what the archive lacks; more says that it
// has left some of that for the next round. Only one goroutine may call Round or Run at a time.
func (w *Writer) Round(ctx context.Context, write bool) (more bool, err error) {
	more, err = w.round(ctx, write)
	w.more = more
	if ctx.Err() != nil {
		return false, err
	}
	switch before := w.current().err; {
	case err != nil && (before == nil || errors.Is(err, ErrRefused) != errors.Is(before, ErrRefused)):
		w.Logger.Error("the archive fails; the agent keeps trying, and `varve status` shows how far it is", "error", err)
	case err == nil && before != nil:
		w.Logger.Info("the archive works again", "archive", w.Archive.String())
	}
	w.update(ctx, func(s *status) {
		if s.err == nil {
			s.failingSince = time.Now()
		}
		s.err = err
	})
	w.answer()
	return more, err
}

func (w *Writer) round(ctx context.Context, write bool) (more bool, err error) {
	var head *witness.Head
	signs := write && w.Copied() < w.View().Revision()
	if signs {
		head = w.sign(ctx)
	}
	c, view, err := w.list(ctx)
	if err != nil {
		return false, err
	}
	b, err := w.branchFor(ctx, c, view)
	if err != nil {
		return false, err
	}
	c.tip, c.branches[b.name()], w.listedAt = b, b, time.Now()
	if err := w.lookForLostEnd(ctx, c, write, view.Revision()); err != nil {
		return false, err
	}
	w.recall(c)
	w.note(ctx, c)
	defer w.note(ctx, c)
	write = write && b.last() <= view.Revision()
	if write && w.aliveDue() {
		if err := w.showAlive(ctx, b); err != nil {
			return false, err
		}
	}
	more, err = w.inspect(ctx, c)
	if !write {
		return more, err
	}
	needsEvent := w.AppendEvent != nil && w.Past.Log.First() > max(view.Revision(), 1)
	if needsEvent && (len(b.records) == 0 || b.last() < view.Revision()) {
		if err := w.AppendEvent(ctx); err != nil {
			return false, fmt.Errorf("the archive needs a record, and retention has deleted all; any new event will do: %w", err)
		}
		return true, nil
	}
	if !signs && b.last() < view.Revision() { // the object with the newest head is lost
		head = w.sign(ctx)
	}
	listed := *b // only a listing proves that an object is complete, so that others may be deleted
	moreRecords, failed := w.copyRecords(ctx, b, view.Revision(), head)
	if w.note(ctx, c); failed != nil {
		return false, errors.Join(err, failed)
	}
	if !w.aliveKept && b.last() > w.shown.Revision { // a store that keeps each sign gets only one a minute
		err = errors.Join(err, w.showAlive(ctx, b))
	}
	moreHistory, failed := w.copyHistory(ctx, c)
	if !moreRecords {
		failed = errors.Join(failed, w.secureStart(ctx, c))
	}
	err = errors.Join(err, failed, w.tidy(ctx, c, &listed))
	damaged, failed := w.scrub(ctx, c)
	return more || moreRecords || moreHistory || damaged, errors.Join(err, failed)
}

// note puts into the status what a catalogue has.
func (w *Writer) note(ctx context.Context, c *catalogue) {
	_, unusable := c.start()
	if unusable == nil && c.lostEnd() != nil {
		unusable = fmt.Errorf("it has lost the revisions after %d", c.tip.last())
	}
	w.tail = tailOf(c)
	w.update(ctx, func(s *status) {
		empty := len(c.tip.records) == 0 && len(c.bad) == 0
		if empty && s.copied == 0 && s.unusable == nil {
			unusable = nil // the first records are on their way, and may take MaxBehind
		}
		s.seen, s.copied, s.unusable = true, c.tip.last(), unusable
		older := slices.DeleteFunc(slices.Clone(s.missing), func(gap span) bool { return gap.last >= c.tip.listedFrom })
		s.missing = append(older, c.gaps()...)
	})
	w.answer()
}

// sign returns a signed head, or nil. The records are worth more than the signature, so they do not wait long.
func (w *Writer) sign(ctx context.Context) *witness.Head {
	limit := signTimeout
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end)/3)
	}
	err := context.DeadlineExceeded
	select {
	case r := <-w.signing.DoChan("", func() (any, error) { return w.Head(ctx) }):
		if err = r.Err; err == nil {
			return r.Val.(*witness.Head)
		}
	case <-time.After(limit):
	case <-ctx.Done():
		return nil
	}
	w.Logger.Warn("the newest events are archived without a signed head; the next head covers them", "error", err)
	return nil
}

// answered returns a channel that is closed when the archive has answered for the first time, or has failed.
func (w *Writer) answered() chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.firstAnswer == nil {
		w.firstAnswer = make(chan struct{})
	}
	return w.firstAnswer
}

func (w *Writer) answer() { w.answerOnce.Do(func() { close(w.answered()) }) }

func (w *Writer) current() status {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.status
}

// update changes the status, and finds out since when the archive lacks a record.
func (w *Writer) update(ctx context.Context, change func(*status)) {
	s := w.current()
	change(&s)
	if s.copied >= w.View().Revision() {
		s.lacksSince = time.Time{}
	} else if r, err := w.Past.Record(ctx, max(s.copied+1, w.Past.Log.First())); s.seen && err == nil {
		s.lacksSince = time.Unix(0, min(r.TimeNS, time.Now().UnixNano()))
	} else if s.lacksSince.IsZero() {
		s.lacksSince = time.Now()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status = s
}

// Copied returns the newest revision that the archive is known to have. It returns at once.
func (w *Writer) Copied() log.Revision { return w.current().copied }

// Admitted returns nil if the archive is known to belong to this node's log. It returns at once.
func (w *Writer) Admitted() error {
	switch s := w.current(); {
	case errors.Is(s.err, ErrRefused) || (!s.seen && s.err != nil):
		return s.err
	case !s.seen:
		return fmt.Errorf("%s has not answered yet", w.Archive)
	}
	return nil
}

// Behind returns the age of the oldest record that the archive is not known to have, or 0. It returns at once.
func (w *Writer) Behind() time.Duration { return timing.Age(w.current().lacksSince) }

// Age says how old the archive's log is, for people.
func (w *Writer) Age() string {
	if s := w.current(); !s.seen || s.unusable != nil {
		return "the archive has no log that this node could read"
	}
	return fmt.Sprintf("the archive is %s behind the log", w.Behind().Round(time.Second))
}

// Check is the check for `varve status`. It fails if no cluster could start from the archive. It bears errors for
// [MaxBehind], unless they need a person.
func (w *Writer) Check(ctx context.Context) (string, error) {
	select {
	case <-w.answered():
	case <-time.After(firstAnswerTimeout):
	case <-ctx.Done():
	}
	s, behind := w.current(), w.Behind().Round(time.Second)
	text := fmt.Sprintf("%s has the log up to revision %d", w.Archive, s.copied)
	if len(s.missing) > 0 {
		text += fmt.Sprintf(", but not %s", s.missing[0])
	}
	if w.remover.deniedSince(time.Time{}) {
		text += "; it refuses deletions (s3:DeleteObject), so small objects are not merged"
	}
	switch {
	case s.err != nil && (!s.seen || errors.Is(s.err, ErrRefused)):
		return "", s.err
	case !s.seen:
		return "", fmt.Errorf("%s has not answered yet; check the network and the endpoint, or the mount", w.Archive)
	case s.unusable != nil && s.err != nil:
		return "", fmt.Errorf("no cluster could start from %s: %w; the repair fails: %w", w.Archive, s.unusable, s.err)
	case s.unusable != nil:
		return "", fmt.Errorf("no cluster could start from %s: %w; the leader repairs that, and its `varve status` says if it cannot",
			w.Archive, s.unusable)
	case s.err != nil && behind > MaxBehind:
		return "", fmt.Errorf("%s behind: %w", behind, s.err)
	case s.err != nil && time.Since(s.failingSince) > MaxBehind:
		return "", s.err
	case s.err != nil:
		return fmt.Sprintf("%s; %v", text, s.err), nil
	case behind > MaxBehind && w.Leads():
		return "", fmt.Errorf("%s behind: %s; this node is copying the rest", behind, text)
	case behind > MaxBehind:
		return "", fmt.Errorf("%s behind: %s; see `varve status` on the leader, which needs the same --archive", behind, text)
	}
	return text, nil
}
