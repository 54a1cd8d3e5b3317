package archive

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/internal/timing"
)

const (
	// flowRounds is the number of intervals between two summaries of a node.
	flowRounds = 6
	// summariesPerInterval limits the summaries of all nodes together. The nodes of a larger cluster wait longer.
	summariesPerInterval = 100
	// hurry is by how much the pause is shorter after a failure, and while old flows wait.
	hurry = 10
)

// FlowSender sends summaries of a node's flow record to the archive.
type FlowSender struct {
	Store   FlowStore
	Node    string
	Record  *flows.Store
	Changed flows.PolicyChanged
	// Recorded is closed when Record has written its last flows, as the agent stops.
	Recorded <-chan struct{}
	// Nodes returns the size of the cluster.
	Nodes func() int
	// Interval is that of the [Writer].
	Interval time.Duration
	MaxAge   time.Duration
	Logger   *slog.Logger

	mu       sync.Mutex
	archived FlowSpan
	known    bool      // the archive has answered
	err      error     // of the last round
	failing  time.Time // since when the rounds fail
}

func (s *FlowSender) pause() time.Duration {
	return s.Interval * time.Duration(max(flowRounds, s.Nodes()/summariesPerInterval))
}

// Run works until ctx ends. Then it sends the last flows.
func (s *FlowSender) Run(ctx context.Context) {
	for pause := time.Duration(0); timing.Sleep(ctx, pause); {
		more, err := s.Round(ctx)
		if pause = s.pause(); more || err != nil {
			pause /= hurry
		}
		pause -= rand.N(pause/4 + 1) // nodes that start together must not stay together
	}
	<-s.Recorded
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastRoundTimeout)
	defer cancel()
	for {
		more, err := s.Round(last)
		if err != nil {
			s.Logger.Warn("the agent stops, and the archive may lack the newest flows", "error", err)
		}
		if err != nil || !more {
			return
		}
	}
}

// Round sends one summary; more says that further flows wait. Only one goroutine may call Round or Run at a time.
func (s *FlowSender) Round(ctx context.Context) (more bool, err error) {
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
	summary, more, err := s.Record.Summarise(ctx, max(s.archived.ToNS, s.Record.Now().Add(-s.MaxAge).UnixNano()), s.Changed)
	if err != nil {
		return false, err
	}
	encoded, err := summary.Encode()
	if err == nil {
		err = s.add(ctx, encoded)
	}
	// The ends differ if the answer to an earlier summary got lost.
	_, toNS := summary.Span()
	return more || s.archived.ToNS < toNS, err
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
	text := "none of this node's flows are archived yet"
	if s.archived.ToNS != 0 {
		text = "this node's flows are archived up to " + time.Unix(0, s.archived.ToNS).UTC().Format(time.RFC3339)
	}
	switch {
	case s.err == nil:
		return text, nil
	case time.Since(s.failing) > MaxBehind:
		return "", fmt.Errorf("%s: %w", text, s.err)
	}
	return fmt.Sprintf("%s: %v", text, s.err), nil
}
