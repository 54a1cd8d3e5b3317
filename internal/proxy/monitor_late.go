//go:build linux

package proxy

import (
	"cmp"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/projections"
)

// late explains the events that are read after one of their addresses has changed its owner.
type late struct {
	mu        sync.Mutex
	view      fsm.View // the state that explainer uses
	tables    *projections.Tables
	explainer *flows.Explainer
}

// explainFunc explains one event with an Explainer and the tables of its state.
type explainFunc func(*flows.Explainer, *projections.Tables) *flows.ExplainedEvent

// asOf returns e if its addresses still have the owners that they had at a time. Otherwise it explains the event again,
// with the state of that time. So the event also gets a revision at which its endpoints existed.
func (x *MonitorEvents) asOf(unixNS int64, e *flows.ExplainedEvent, again explainFunc) *flows.ExplainedEvent {
	if x.cfg.Earlier == nil || unixNS == 0 {
		return e
	}
	view, tables, ok := x.cfg.Earlier(unixNS, e.Src, e.Dst)
	if !ok {
		return e
	}
	l := &x.late
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.explainer == nil {
		l.explainer = flows.NewExplainer(x.cfg.Node, func() (fsm.View, *projections.Tables) { return l.view, l.tables })
	}
	l.view, l.tables = view, tables
	then := again(l.explainer, tables)
	then.Cause = cmp.Or(then.Cause, e.Cause) // these tables may lack the row
	return then
}
