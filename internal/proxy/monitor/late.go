package monitor

import (
	"cmp"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows/explain"
	"github.com/varve-net/varve/projections"
)

// late explains the events that are read after one of their addresses has changed its owner.
type late struct {
	mu        sync.Mutex
	view      fsm.View // the state that explainer uses
	tables    *projections.Tables
	explainer *explain.Explainer
}

// explainFunc explains one event with an Explainer and the tables of its state.
type explainFunc func(*explain.Explainer, *projections.Tables) *explain.Event

// asOf returns e if its addresses still have the owners that they had at a time. Otherwise it explains the event again,
// with the state of that time. So the event also gets a revision at which its endpoints existed.
func (x *Events) asOf(unixNS int64, e *explain.Event, again explainFunc) *explain.Event {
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
		l.explainer = explain.New(x.cfg.Node, func() (fsm.View, *projections.Tables) { return l.view, l.tables })
	}
	l.view, l.tables = view, tables
	then := again(l.explainer, tables)
	then.Cause = cmp.Or(then.Cause, e.Cause) // these tables may lack the row
	return then
}
