package workload

import (
	"cmp"
	"slices"
	"sync"

	"github.com/varve-net/varve/fsm"
)

// Local keeps the endpoints of this node. It searches them once among those of the whole
// cluster, and then follows the changes. It is safe for concurrent use.
type Local struct {
	keeps func(*fsm.Endpoint) bool

	mu    sync.Mutex
	view  fsm.View // the last View it has processed
	byRef map[fsm.EndpointRef]*fsm.Endpoint
	byID  []*fsm.Endpoint // sorted; a slice that was returned is never changed
}

// NewLocal returns a Local for the endpoints of a node.
func NewLocal(node string) *Local {
	return NewSelection(func(e *fsm.Endpoint) bool { return e.Node == node })
}

// NewSelection returns a Local for any endpoints of this cluster. keeps must look only at its argument.
func NewSelection(keeps func(*fsm.Endpoint) bool) *Local { return &Local{keeps: keeps} }

// Of returns the node's endpoints in a View, sorted by id. Do not change them.
func (l *Local) Of(view fsm.View) []*fsm.Endpoint {
	l.mu.Lock()
	defer l.mu.Unlock()
	changes, ok := view.ChangesSince(l.view)
	switch {
	case !ok:
		l.byRef = make(map[fsm.EndpointRef]*fsm.Endpoint)
		for e := range view.Endpoints() {
			l.set(e.Ref, e)
		}
		l.sort()
	case l.follow(view, changes):
		l.sort()
	}
	l.view = view
	return l.byID
}

// follow reports whether one of the node's endpoints was added, removed or changed.
func (l *Local) follow(view fsm.View, changes []fsm.Change) bool {
	touched := false
	for _, c := range changes {
		if c.Kind == fsm.ChangeEndpoint {
			e, _ := view.Endpoint(c.Endpoint())
			touched = l.set(c.Endpoint(), e) || touched
		}
	}
	return touched
}

// set records the new value of an endpoint; nil: it is deleted. It reports whether the
// endpoint belongs or belonged to this node.
func (l *Local) set(ref fsm.EndpointRef, e *fsm.Endpoint) bool {
	if e != nil && l.keeps != nil && l.keeps(e) {
		l.byRef[ref] = e
		return true
	}
	_, was := l.byRef[ref]
	delete(l.byRef, ref)
	return was
}

func (l *Local) sort() {
	l.byID = make([]*fsm.Endpoint, 0, len(l.byRef))
	for _, e := range l.byRef {
		l.byID = append(l.byID, e)
	}
	slices.SortFunc(l.byID, func(a, b *fsm.Endpoint) int { return cmp.Compare(a.ID, b.ID) })
}
