// Package preflight checks that a change fits into the BPF maps, before it is recorded.
package preflight

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Projector is the part of server.Projector that this package calls.
type Projector interface {
	Current() *projections.Tables
}

// Kernel is the part of server.Kernel that this package calls.
type Kernel interface {
	Capacities() map[string]int
}

// Checker compares what a change needs with the capacities of this node's maps.
type Checker struct {
	Node      string
	Projector Projector
	Kernel    Kernel
}

// tables returns the tables in force; empty ones if there are none yet, and nil on a node that has no maps either.
func (c *Checker) tables() *projections.Tables {
	tables := c.Projector.Current()
	if tables == nil && len(c.Kernel.Capacities()) > 0 {
		return &projections.Tables{Node: c.Node}
	}
	return tables
}

// Policies returns an error if new policies do not fit into this node's maps. It is called before they are
// recorded.
func (c *Checker) Policies(view fsm.View, policies []*policy.Policy) error {
	tables := c.tables()
	if tables == nil || len(policies) == 0 {
		return nil
	}
	capacity := c.Kernel.Capacities()
	set, fits := view.PoliciesAfter(policies), func(n projections.Need) bool { return fitsMaps(n, capacity) == nil }
	if tables.SurelyFit(view, set, fits) {
		return nil
	}
	need, err := projections.Preflight(tables, view, set, fits)
	if err != nil {
		return connect.NewError(connect.CodeInternal, err)
	}
	if err := fitsMaps(need, capacity); err != nil {
		return connect.NewError(connect.CodeFailedPrecondition, err)
	}
	other, need, err := projections.PreflightElsewhere(view, c.Node, set, fits)
	if err != nil {
		return connect.NewError(connect.CodeInternal, err)
	}
	if err := fitsMaps(need, capacity); err != nil {
		return connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf("node %s, if its maps are as large as this node's: %w", other, err))
	}
	return nil
}

// State is like Policies, for a whole new state.
func (c *Checker) State(view fsm.View) error {
	tables := c.tables()
	if tables == nil {
		return nil
	}
	need, err := projections.PreflightState(tables, view)
	if err != nil {
		return connect.NewError(connect.CodeInternal, err)
	}
	if err := fitsMaps(need, c.Kernel.Capacities()); err != nil {
		return connect.NewError(connect.CodeFailedPrecondition, err)
	}
	return nil
}

// fitsMaps returns a *datapath.FullError for each map that is too small.
func fitsMaps(n projections.Need, capacity map[string]int) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(n)) {
		if most, known := capacity[name]; known && n[name] > most {
			errs = append(errs, &datapath.FullError{Map: name, MaxEntries: most, Need: n[name], Unfit: n[name] - most})
		}
	}
	return errors.Join(errs...)
}
