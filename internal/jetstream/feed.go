// Package jetstream copies the log to a stream of the user's NATS JetStream (docs/log/jetstream.md, ADR 102).
//
// The stream is the truth about what was sent. The leader asks it for the cluster's last message, and each publish
// names that message as its condition. So no event is stored twice or out of order, even if two nodes send at once.
package jetstream

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/reload"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

const (
	// answerTimeout is how long a server may take for a connection or a response.
	answerTimeout = 5 * time.Second
	// defaultInterval is the default of [Config.Interval].
	defaultInterval = 5 * time.Second
	// checksPerInterval says how often a node checks whether it leads.
	checksPerInterval = 10
)

// Log is the log that a feed copies: a raftlog.Log.
type Log interface {
	View() fsm.View
	First() log.Revision
	// Changed returns a channel that is closed when the head changes.
	Changed() <-chan struct{}
	// Wait returns when a revision has been applied.
	Wait(context.Context, log.Revision) error
	ReadRecent(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
}

// Config has the settings of a [Feed].
type Config struct {
	// URLs are those of the NATS servers, separated by commas.
	URLs string
	// Credentials is a folder with files for authentication and TLS; empty: none.
	Credentials string
	// Subject begins the subject of each message; empty: varve.CLUSTER.
	Subject       string
	Cluster, Node string
	// File keeps the position of the last event that this node has seen in the stream.
	File string
	Log  Log
	Past *past.Past
	// Leads reports whether this node is the leader. Others only watch the stream.
	Leads func() bool
	// Fetching reports whether the log is still getting its older records from other nodes.
	Fetching func() bool
	// Interval is the time between two comparisons of the stream with the log; 0: 5 s.
	Interval time.Duration
	Logger   *slog.Logger
}

// Feed is the part that sends the log to JetStream. It only reads committed records, so no append waits for it.
type Feed struct {
	Config
	options *reload.Value[[]nats.Option] // from the folder Credentials

	// Only Run uses these.
	memory, saved memory
	batch         int      // the most messages in the next publish
	sentLast      bool     // this node has sent the event in memory, and still leads
	causes        []string // the errors of this outage that were logged

	mu     sync.Mutex
	status status
}

var (
	_ component.Component = (*Feed)(nil)
	_ component.Checker   = (*Feed)(nil)
)

// New returns a Feed. It does not connect yet.
func New(c Config) *Feed {
	c.Subject, c.Interval = cmp.Or(c.Subject, defaultSubject(c.Cluster)), cmp.Or(c.Interval, defaultInterval)
	return &Feed{Config: c, batch: 1, options: followCredentials(c.Credentials)}
}

// Run implements [component.Component]. It tries again after every error, so it returns only when ctx ends.
func (f *Feed) Run(ctx context.Context) error {
	f.load()
	defer f.save()
	if same, _, err := f.has(ctx, f.memory.Event); same && err == nil {
		f.update(func(s *status) { s.fed = f.memory.Event.Revision })
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() { f.watchLag(ctx) })
	backoff := timing.Backoff{First: f.pause(), Max: f.Interval}
	for {
		err := f.session(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if f.current().err == nil {
			backoff.Reset()
		}
		f.report(err)
		f.save()
		backoff.Sleep(ctx)
	}
}

func (f *Feed) pause() time.Duration { return f.Interval / checksPerInterval }

// session uses one connection until something fails.
func (f *Feed) session(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := f.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	for {
		s, err := openStream(ctx, conn, f.Subject)
		if err != nil {
			return err
		}
		epoch := f.Log.View().Recovery().Epoch
		leads := f.Leads()
		f.sentLast = f.sentLast && leads
		c, err := f.locate(ctx, s)
		if err != nil {
			return err
		}
		if err := f.follow(ctx, s, c, epoch, leads); err != nil {
			return err
		}
		f.save()
	}
}

// follow sends events if the node leads. It returns nil when the stream must be compared with the log again: after
// an interval, or when the cursor may be wrong.
func (f *Feed) follow(ctx context.Context, s *stream, c cursor, epoch uint64, leads bool) error {
	end := time.Now().Add(f.Interval)
	check := time.NewTicker(f.pause())
	defer check.Stop()
	for {
		var changed <-chan struct{}
		if leads {
			changed = f.Log.Changed()
		}
		view := f.Log.View()
		if f.Leads() != leads || view.Recovery().Epoch != epoch {
			return nil
		}
		if leads && c.next <= view.Revision() {
			if again, err := f.send(ctx, s, &c, view); again || err != nil {
				return err
			}
			f.report(nil)
		} else {
			f.report(nil)
			select {
			case <-changed:
			case <-check.C:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if time.Now().After(end) {
			return nil
		}
	}
}

func (f *Feed) remember(s *stream, sent position, seen uint64) {
	f.memory = memory{Subject: f.Subject, Created: s.Created, Event: sent, Seen: seen}
}
