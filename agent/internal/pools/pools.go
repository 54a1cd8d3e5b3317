// Package pools reports on the pools of addresses for services. The state gives out the addresses (ADR 86).
package pools

import (
	"context"
	"fmt"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

// Status returns the part with the line "pools". It never fails: a wrong Service says nothing about a node's health.
func Status(view func() fsm.View) part.Part {
	return part.Status("pools", func(context.Context) (string, error) { return describe(view()), nil })
}

// describe returns "" if there is neither a pool nor a conflict.
func describe(view fsm.View) string {
	pools, used := 0, 0
	for p := range view.EdgeObjects(eventpb.EdgeKind_ADDRESS_POOL) {
		_, n := view.PoolUsage(p)
		pools, used = pools+1, used+n
	}
	conflict := view.CheckPools()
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
