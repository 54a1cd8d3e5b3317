// Package fit decides whether a change fits into the BPF maps of the nodes, before the log records it. It is the one check for
// all ways into the log. It counts rows, builds no policy row, and allows for maps that grow (ADR 164).
package fit

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Checker compares what a change needs with the room of one node. It assumes that other nodes have as much room. A nil
// Checker accepts everything; it is for a node without maps. It is safe for concurrent use.
type Checker struct {
	Node string
	// Tables returns the tables that the node enforces; nil if there are none yet.
	Tables func() *projections.Tables
	Room   func() Room
	// Grow makes the maps grow at once, so that they hold some rows. It does not wait.
	Grow func(projections.Need)

	prepares bool
}

// Room says how many rows a node can have.
type Room struct {
	// Sizes has the present size of each map, and Largest the size to which it can grow.
	Sizes, Largest map[string]int
	MaxRows        int // see [projections.Projection]
}

// ErrGrowing is the error of a [Checker.Preparing] for a change that fits as soon as the maps have grown.
var ErrGrowing = errors.New("the BPF maps of this node grow first, and nothing was changed; try again in a few seconds")

// Preparing returns a Checker for a caller that will wait until this node enforces the change. The maps must grow before
// that caller appends, since their growth ends all calls. If prepares is false, as for a dry run, the result is like c.
func (c *Checker) Preparing(prepares bool) *Checker {
	if c == nil {
		return nil
	}
	other := *c
	other.prepares = prepares
	return &other
}

// Policies returns an error if some policies or CIDR groups would not fit. The error wraps [datapath.ErrMapFull] or
// [projections.ErrTooLarge], unless the tables cannot be computed at all.
func (c *Checker) Policies(view fsm.View, policies []*policy.Policy) error {
	if c == nil || len(policies) == 0 {
		return nil
	}
	set, r := view.PoliciesAfter(policies), c.room()
	if err := checkExpanded(view, set); err != nil {
		return err
	}
	if r.tables.SurelyFit(view, set, r.fits) {
		return nil
	}
	return r.check(view, projections.Change{View: view, Set: set}, set)
}

// State is Policies for a whole new state.
func (c *Checker) State(before, after fsm.View) error {
	if c == nil {
		return nil
	}
	var changed []*policy.Policy
	for p := range after.Policies() {
		old, had := before.Policy(p.Ref)
		if !had || old.Policy != p.Policy {
			changed = append(changed, p.Policy)
		}
	}
	if err := checkExpanded(before, changed); err != nil {
		return err
	}
	return c.room().check(before, projections.Change{View: after}, changed)
}

// checkExpanded refuses a policy whose groups and services would give it too many peers, unless they do that already.
func checkExpanded(before fsm.View, changed []*policy.Policy) error {
	for _, p := range changed {
		old, had := before.Policy(p.Ref)
		why := projections.CheckExpanded(p)
		if why != nil && (!had || projections.CheckExpanded(old.Policy) == nil) {
			return fmt.Errorf("%s: %w", p.Ref, why)
		}
	}
	return nil
}

// room is what a Checker knows at one moment.
type room struct {
	Room
	tables *projections.Tables
	grow   func(projections.Need) // nil: the maps may grow after the change
}

func (c *Checker) room() room {
	r := room{Room: c.Room(), tables: c.Tables()}
	if c.prepares {
		r.grow = c.Grow
	}
	if r.tables == nil {
		r.tables = &projections.Tables{Node: c.Node}
	}
	return r
}

// check counts for this node, and for the other node on which the changed policies select the most identities.
func (r room) check(before fsm.View, change projections.Change, changed []*policy.Policy) error {
	need, err := r.checkNode(r.tables, before, change)
	if err != nil {
		return err
	}
	other := projections.MostSelected(change.View, r.tables.Node, changed)
	if other != "" {
		_, err = r.checkNode(&projections.Tables{Node: other}, before, change)
	}
	if err != nil {
		return fmt.Errorf("node %s, if its maps can grow as large as those of %s: %w", other, r.tables.Node, err)
	}
	if !r.fits(need) {
		r.grow(need)
		return ErrGrowing
	}
	return nil
}

// checkNode returns the rows for which a node needs room. It refuses only what the change makes worse, so that one policy
// which does not fit keeps no other change out.
func (r room) checkNode(held *projections.Tables, before fsm.View, change projections.Change) (projections.Need, error) {
	need, locked, err := held.NeedAfter(change, r.MaxRows, r.fits)
	if err != nil || (len(locked) == 0 && fullMaps(need, r.Largest) == nil) {
		return need, err
	}
	needed, wasLocked, err := held.NeedAfter(projections.Change{View: before}, r.MaxRows, r.fits)
	if err != nil && !errors.Is(err, projections.ErrTooLarge) {
		return nil, err
	}
	type side struct {
		fsm.EndpointRef
		policy.Direction
	}
	known := map[side]bool{}
	for _, l := range wasLocked {
		known[side{l.Endpoint, l.Direction}] = true
	}
	for _, l := range locked {
		if !known[side{l.Endpoint, l.Direction}] {
			return nil, l
		}
	}
	maps.DeleteFunc(need, func(name string, rows int) bool { return rows <= needed[name] })
	return need, fullMaps(need, r.Largest)
}

// fits reports whether a change with some Need can be appended now.
func (r room) fits(need projections.Need) bool {
	if r.grow != nil {
		return fullMaps(need, r.Sizes) == nil
	}
	return fullMaps(need, r.Largest) == nil
}

// fullMaps returns a *datapath.FullError for each map that is too small.
func fullMaps(need projections.Need, sizes map[string]int) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(need)) {
		size, known := sizes[name]
		if known && need[name] > size {
			errs = append(errs, &datapath.FullError{Map: name, MaxEntries: size, Need: need[name], Unfit: need[name] - size})
		}
	}
	return errors.Join(errs...)
}
