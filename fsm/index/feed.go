package index

import "github.com/varve-net/varve/fsm"

// NodeFeed tells its owner which nodes of all clusters have changed. The zero value knows no node. It is not safe for concurrent use.
type NodeFeed struct {
	seen fsm.Position
	rows map[string]*fsm.Node
}

// Follow calls changed for each node that may differ from the last call. nil stands for a node that is unknown or has left.
// It reads the whole table only for a View that does not follow the last one.
func (f *NodeFeed) Follow(view fsm.View, changed func(was, is *fsm.Node)) {
	seen := f.seen
	f.seen = view.Position()
	if view.SameRows(seen, fsm.ChangeNode) {
		return
	}
	changes, known := view.ChangesAfter(seen)
	if !known {
		for name := range f.rows {
			f.update(view, name, changed)
		}
		for n := range view.AllNodes() {
			f.update(view, n.Name, changed)
		}
	}
	for _, c := range changes {
		if c.Kind == fsm.ChangeNode {
			f.update(view, c.Name(), changed)
		}
	}
}

func (f *NodeFeed) update(view fsm.View, name string, changed func(was, is *fsm.Node)) {
	was := f.rows[name]
	is, ok := view.Node(name)
	if !ok || is.Left {
		is = nil
	}
	if was == is {
		return
	}
	if f.rows == nil {
		f.rows = map[string]*fsm.Node{}
	}
	if is == nil {
		delete(f.rows, name)
	} else {
		f.rows[name] = is
	}
	changed(was, is)
}
