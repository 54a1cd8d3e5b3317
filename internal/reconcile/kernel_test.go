//go:build linux

package reconcile

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/digestlog"
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// steps is kernel, proxy and parts, and notes each call.
type steps struct {
	calls             []string
	refused, notSaved error
	head              log.Revision
}

func (s *steps) Enforce(context.Context, *projections.Tables, projections.Delta, map[uint32]int) (dataplane.Stats, error) {
	s.calls = append(s.calls, "kernel")
	return dataplane.Stats{}, s.refused
}

func (s *steps) Update(_ context.Context, _ fsm.View, _ *projections.Tables, _ *projections.Delta, write func() error) error {
	s.calls = append(s.calls, "rules")
	return cmp.Or(write(), s.notSaved)
}

func (s *steps) Follow(context.Context, component.Enforced) { s.calls = append(s.calls, "parts") }
func (s *steps) Clean() error                               { s.calls = append(s.calls, "clean"); return nil }
func (s *steps) SetHead(h dataplane.Head) error             { s.head = h.Revision; return nil }

func TestOrderOfARound(t *testing.T) {
	l, _ := testlog.Open(t)
	for name, c := range map[string]struct {
		steps steps
		calls string
		head  log.Revision
	}{
		"good":            {steps{}, "rules kernel parts clean clean digest", 1},
		"kernel refuses":  {steps{refused: datapath.ErrMapFull}, "rules kernel", 0},
		"rules not saved": {steps{notSaved: ErrRulesUnsaved}, "rules kernel parts", 1},
	} {
		s := &c.steps
		loop := New(Config{
			Node: testlog.Node, Log: l, Kernel: s, Rules: s, Parts: s, Interfaces: func(fsm.View) map[uint32]int { return nil },
			Observe: func(metrics.Round) {}, Record: func(digestlog.Record) { s.calls = append(s.calls, "digest") },
			Logger: slog.New(slog.DiscardHandler),
		})
		_, err := loop.Round(t.Context())
		if view, _ := loop.InForce(); c.head > 0 && (loop.Current() == nil || view.Revision() != c.head) {
			t.Errorf("%s: revision %d is not in force", name, c.head)
		}
		if got := strings.Join(s.calls, " "); got != c.calls || s.head != c.head || !errors.Is(err, cmp.Or(s.refused, s.notSaved)) {
			t.Errorf("%s: %q, head %d, %v; want %q, head %d", name, got, s.head, err, c.calls, c.head)
		}
	}
}
