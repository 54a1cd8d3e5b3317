package archive

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// flowRounds is the number of intervals between two summaries of a node.
	flowRounds = 6
	// summariesPerInterval limits the summaries of all nodes together. The nodes of a larger cluster wait longer.
	summariesPerInterval = 100
	// hurry is by how much the pause is shorter after a failure, and while old flows wait.
	hurry = 10
)

// SummaryEvery returns the time between two summaries of a node, for the interval of a [Writer].
func SummaryEvery(interval time.Duration) time.Duration { return flowRounds * interval }

// FlowSender sends summaries of a node's flow record to the archive, or to the voters.
type FlowSender struct {
	Store   FlowStore
	Node    string
	Record  *flows.Store
	Changed flows.PolicyChanged
	// Recorded is closed when Record has written its last flows, as the agent stops.
	Recorded <-chan struct{}
	// OldFormat reports whether release 560ccace must be able to read the store. It may be nil.
	OldFormat func() bool
	// Nodes returns the size of the cluster.
	Nodes func() int
	// Interval is that of the [Writer].
	Interval time.Duration
	MaxAge   time.Duration
	Logger   *slog.Logger

	sending sync.Mutex // held during a round

	mu       sync.Mutex
	archived FlowSpan
	known    bool      // the archive has answered
	err      error     // of the last round
	failing  time.Time // since when the rounds fail
}

// Run works until ctx ends. Then it sends the last flows.
func (s *FlowSender) Run(ctx context.Context) {
	for ctx.Err() == nil {
		summedNS := s.Record.Stats().SummaryToNS
		more, err := s.Round(ctx)
		s.pause(ctx, more || err != nil, summedNS)
	}
	<-s.Recorded
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastRoundTimeout)
	defer cancel()
	err := s.SendAll(last)
	if err != nil && AreCopies(s.Store) { // that is usual when a whole cluster stops
		s.Logger.Info("the agent stops, and the voters may lack the newest flows", "error", err)
	} else if err != nil {
		s.Logger.Warn("the agent stops, and the archive may lack the newest flows", "error", err)
	}
}

// pause waits for the next round. That is due when the record has a summary after summedNS, but later in a large cluster.
func (s *FlowSender) pause(ctx context.Context, urgent bool, summedNS int64) {
	shortest := s.Interval * time.Duration(s.Nodes()/summariesPerInterval)
	longest := max(shortest, SummaryEvery(s.Interval))
	switch {
	case urgent:
		shortest, longest = longest/hurry, 0
	case s.oldFormat():
		shortest, longest = longest, 0
	}
	began := time.Now()
	wait := shortest - rand.N(shortest/4+1) // nodes that start together must not stay together
	for timing.Sleep(ctx, wait) && time.Since(began) < longest && s.Record.Stats().SummaryToNS == summedNS {
		wait = s.Interval / hurry
	}
}

// SendAll sends all summaries that wait.
func (s *FlowSender) SendAll(ctx context.Context) error {
	for {
		more, err := s.Round(ctx)
		if err != nil || !more {
			return err
		}
	}
}

// Round sends one summary; more says that further flows wait.
func (s *FlowSender) Round(ctx context.Context) (more bool, err error) {
	s.sending.Lock()
	defer s.sending.Unlock()
	more, err = s.round(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.err == nil {
		s.failing = time.Now()
	}
	s.err = err
	return more, err
}

func (s *FlowSender) round(ctx context.Context) (more bool, err error) {
	if !s.known {
		if err := s.add(ctx, nil); err != nil {
			return false, err
		}
	}
	if s.alone() {
		return false, nil
	}
	summary, more, err := s.next(ctx)
	if err != nil {
		return false, err
	}
	_, toNS := summary.Span()
	if toNS == 0 {
		return false, nil
	}
	encoded, err := summary.Encode()
	if err == nil {
		err = s.add(ctx, encoded)
	}
	// The ends differ if the answer to an earlier summary got lost.
	return more || s.archived.ToNS < toNS, err
}

// alone reports whether a copy would only be on the same disk.
func (s *FlowSender) alone() bool { return AreCopies(s.Store) && s.Nodes() <= 1 }

func (s *FlowSender) oldFormat() bool { return s.OldFormat != nil && s.OldFormat() }

// next returns the summary that the store needs next.
func (s *FlowSender) next(ctx context.Context) (_ *flows.Summary, more bool, _ error) {
	afterNS := max(s.archived.ToNS, s.Record.Now().Add(-s.MaxAge).UnixNano())
	if s.oldFormat() {
		return s.Record.Summarise(ctx, afterNS, s.Changed)
	}
	return s.Record.Summaries(ctx, afterNS, false, s.Changed)
}

func (s *FlowSender) add(ctx context.Context, encoded []byte) error {
	span, err := s.Store.Add(ctx, s.Node, encoded)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.archived, s.known = span, true
	}
	return err
}

// ArchivedFrom returns when the archived flows with this node's name begin, or 0. It returns at once.
func (s *FlowSender) ArchivedFrom() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.archived.FromNS
}

// Check is a part of the check for `varve status`. It bears errors for [MaxBehind].
func (s *FlowSender) Check(context.Context) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := "archived"
	if AreCopies(s.Store) {
		kept = "copied to the voters"
	}
	if s.alone() {
		return "a single node needs no copy of its flows", nil
	}
	text := "none of this node's flows are " + kept + " yet"
	if s.archived.ToNS != 0 {
		text = "this node's flows are " + kept + " up to " + time.Unix(0, s.archived.ToNS).UTC().Format(time.RFC3339)
	}
	switch {
	case s.err == nil:
		return text, nil
	case time.Since(s.failing) > MaxBehind:
		return "", fmt.Errorf("%s: %w", text, s.err)
	}
	return fmt.Sprintf("%s: %v", text, s.err), nil
}
