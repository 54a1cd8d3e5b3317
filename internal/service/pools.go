package service

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// This file reports on the pools of addresses for services. The state gives out the addresses (ADR 86).

// PoolStatus returns the part with the line "pools". It never fails: a wrong Service says nothing about a node's health.
func PoolStatus(view func() fsm.View) component.Component {
	var s survey
	return component.Status("pools", func(context.Context) (string, error) { return s.describe(view()), nil })
}

// survey keeps the result of the search for conflicts, which reads all nodes (ADR 152).
type survey struct {
	mu       sync.Mutex
	seen     fsm.Position
	due      time.Time
	conflict error
}

// rounding lets a cluster of up to 100 nodes always have the newest result.
const rounding = time.Second

func (s *survey) findConflict(view fsm.View) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	mayDiffer := !view.SameRows(s.seen, fsm.ChangeEdge, fsm.ChangeNode, fsm.ChangeService, fsm.ChangeAnnouncer)
	if !view.SameRows(s.seen, fsm.ChangeEdge) || (mayDiffer && !time.Now().Before(s.due)) {
		s.seen, s.conflict = view.Position(), view.CheckPools()
		s.due = time.Now().Add(timing.Paced(0, recorded.Present.Len(view)) - rounding)
	}
	return s.conflict
}

// describe returns "" if there is neither a pool nor a conflict.
func (s *survey) describe(view fsm.View) string {
	pools, used := 0, 0
	for p := range view.VIPConfigs(eventpb.EdgeKind_ADDRESS_POOL) {
		_, n := view.PoolUsage(p)
		pools, used = pools+1, used+n
	}
	conflict := s.findConflict(view)
	if pools == 0 && conflict == nil {
		return ""
	}
	text := fmt.Sprintf("addresses in use: %d", used)
	if waiting := view.WaitingServices(); len(waiting) > 0 {
		text += fmt.Sprintf("; services that lack one: %d, such as %s: %s", len(waiting), waiting[0].Ref, waiting[0].Allocation.Message)
	}
	if conflict != nil {
		text += "; " + conflict.Error()
	}
	return text
}
