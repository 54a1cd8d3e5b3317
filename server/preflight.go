package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// preflight returns an error if new policies do not fit into this node's maps. It is called before they are
// recorded.
func (s *Server) preflight(view fsm.View, policies []*policy.Policy) error {
	tables := s.Projector.Current()
	if tables == nil || len(policies) == 0 {
		return nil
	}
	capacity := s.Kernel.Capacities()
	set, fits := view.PoliciesAfter(policies), func(n projections.Need) bool { return fitsMaps(n, capacity) == nil }
	need, err := projections.Preflight(tables, view, set, fits)
	if err != nil {
		return connect.NewError(connect.CodeInternal, err)
	}
	if err := fitsMaps(need, capacity); err != nil {
		return connect.NewError(connect.CodeFailedPrecondition, err)
	}
	other, need, err := projections.PreflightElsewhere(view, s.Node, set, fits)
	if err != nil {
		return connect.NewError(connect.CodeInternal, err)
	}
	if err := fitsMaps(need, capacity); err != nil {
		return connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf("node %s, if its maps are as large as this node's: %w", other, err))
	}
	return nil
}

// preflightDelegate is like preflight, for the raw events of a delegate. All namespaces share the maps, so a delegate
// may not skip this check, as an admin may.
func (s *Server) preflightDelegate(ctx context.Context, events []*eventpb.Event) error {
	if ActorFrom(ctx).scope == nil {
		return nil
	}
	var policies []*policy.Policy
	for _, e := range events {
		if set := e.GetPolicySet(); set != nil {
			p, err := policy.Compile(set)
			if err != nil {
				return policyError(err)
			}
			policies = append(policies, p)
		}
	}
	return s.preflight(s.Log.View(), policies)
}

// preflightState is like preflight, for a whole new state.
func (s *Server) preflightState(view fsm.View) error {
	tables := s.Projector.Current()
	if tables == nil {
		return nil
	}
	need, err := projections.PreflightState(tables, view)
	if err != nil {
		return connect.NewError(connect.CodeInternal, err)
	}
	if err := fitsMaps(need, s.Kernel.Capacities()); err != nil {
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
