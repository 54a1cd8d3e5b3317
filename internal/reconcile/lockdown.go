//go:build linux

package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// Room tells a [Loop] how many rows the maps can take.
type Room struct {
	Capacities func() map[string]int
	// KernelTables reads the maps. The loop calls it while it does not know what they hold.
	KernelTables func(context.Context) (*projections.Tables, error)
	// Grows reports whether a full map is about to be replaced by a larger one.
	Grows func(*datapath.FullError) bool
	// MaxRows is for [projections.Projection].
	MaxRows int
}

// Lockdown says that the tables are in force, except for policy tables that do not fit into the maps. Their endpoints
// are denied all traffic in that direction (ADR 121).
type Lockdown struct {
	why    error
	locked map[lockedSide]uint64 // see [projections.Locked.Rules]
	// The revisions above after, up to at, have last given a locked endpoint other rules.
	after, at log.Revision
}

// lockedSide is one direction of an endpoint.
type lockedSide struct {
	endpoint  fsm.EndpointRef
	direction policy.Direction
}

// maxNamedSides is how many locked directions an error names.
const maxNamedSides = 8

func (l *Lockdown) Error() string {
	return fmt.Sprintf("lockdown: all %s is denied, because its policy does not fit: %v", sidesText(l.sides()), l.why)
}

// Unwrap returns a [datapath.FullError], or a [projections.SizeError] if no larger map would help.
func (l *Lockdown) Unwrap() error { return l.why }

// sides returns the locked directions as sorted texts, such as "ingress of shop/db".
func (l *Lockdown) sides() []string {
	var all []string
	for side := range l.locked {
		all = append(all, side.String())
	}
	slices.Sort(all)
	return all
}

func (s lockedSide) String() string { return fmt.Sprintf("%s of %s", s.direction, s.endpoint) }

func sidesText(sides []string) string {
	if more := len(sides) - maxNamedSides; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(sides[:maxNamedSides], ", "), more)
	}
	return strings.Join(sides, ", ")
}

// adds reports whether l leaves out a table that an earlier lockdown, which may be nil, did not.
func (l *Lockdown) adds(earlier *Lockdown) bool {
	for side, table := range l.locked {
		if earlier == nil || earlier.locked[side] != table {
			return true
		}
	}
	return false
}

// hides reports whether a revision has given an endpoint rules that are not in force. l may be nil.
func (l *Lockdown) hides(revision log.Revision) bool {
	return l != nil && l.after < revision && revision <= l.at
}

// written is what a round has put in force.
type written struct {
	tables   *projections.Tables
	lockdown *Lockdown // nil: the tables are whole
	stats    dataplane.Stats
}

// write makes the kernel equal to the tables. If a policy table does not fit, and its map cannot grow, it writes all
// others. The caller holds p.writing.
func (p *Loop) write(ctx context.Context, view fsm.View, want *projections.Tables, delta projections.Delta) (w written, err error) {
	if p.lockdown == nil {
		w = written{tables: want, lockdown: lockdownOf(want)}
		w.stats, err = p.sync(ctx, want, delta)
		if !p.overflows(err) {
			return w, err
		}
	}
	held, err := p.held(ctx)
	if err != nil {
		return w, err
	}
	// A locked endpoint gives up its old rows. That may be the room which its new ones need, so there is a second pass.
	left := -1
	for range 2 {
		unfit, full := unfitTables(held, want, p.room.Capacities())
		if len(unfit) == left {
			break
		}
		w, err = p.writeWithout(ctx, view, want, unfit, full)
		if refused, ok := errors.AsType[*datapath.FullError](err); ok && p.overflows(err) {
			// The change also needs rows for its transition. No new table gets any room, then.
			unfit, _ = unfitTables(held, want, nil) // refused names the full map
			w, err = p.writeWithout(ctx, view, want, unfit, refused)
		}
		if err != nil || len(unfit) == 0 {
			break
		}
		held, left = w.tables, len(unfit)
	}
	return w, err
}

// held returns the tables that the kernel has. The caller holds p.writing.
func (p *Loop) held(ctx context.Context) (*projections.Tables, error) {
	if p.current == nil || p.err != nil {
		return p.room.KernelTables(ctx)
	}
	return p.current, nil
}

// lockdownOf returns the lockdown of the endpoints whose tables were too large to compute; nil if there are none.
func lockdownOf(t *projections.Tables) *Lockdown {
	if len(t.Locked) == 0 {
		return nil
	}
	l := &Lockdown{why: t.Locked[0].Why, locked: map[lockedSide]uint64{}}
	for _, each := range t.Locked {
		l.locked[lockedSide{each.Endpoint, each.Direction}] = each.Rules
	}
	return l
}

// overflows reports whether an error says that policy tables do not fit, and will not.
func (p *Loop) overflows(err error) bool {
	full, ok := errors.AsType[*datapath.FullError](err)
	ofPolicy := ok && (full.Map == projections.PolicyMap.Name() || full.Map == projections.ClassMap.Name())
	return ofPolicy && !p.room.Grows(full)
}

// writeWithout writes all tables but the unfit ones. full is why they do not fit.
func (p *Loop) writeWithout(
	ctx context.Context, view fsm.View, want *projections.Tables, unfit map[uint64]bool, full *datapath.FullError,
) (w written, err error) {
	w.tables, w.lockdown = want, lockdownOf(want)
	if len(unfit) > 0 {
		w.tables, err = without(want, unfit)
		if err != nil {
			return w, err
		}
		w.tables.Locked = slices.Concat(lockedBy(full, view, want, unfit), want.Locked)
		w.lockdown = cmp.Or(lockdownOf(w.tables), &Lockdown{why: full})
	}
	w.stats, err = p.sync(ctx, w.tables, projections.Delta{})
	return w, err
}

// unfitTables chooses the policy tables of want for which there is no room beside the rows of held. Tables that add the
// fewest rows come first, so what is in force stays. The node's own tables are never chosen: that would cut it off from
// its cluster and its administrators. full is nil if all fit.
func unfitTables(held, want *projections.Tables, capacity map[string]int) (unfit map[uint64]bool, full *datapath.FullError) {
	policyRows := addedRows(&held.Policy, &want.Policy, func(k abi.PolicyKey) uint64 { return k.Table })
	classRows := addedRows(&held.Classes, &want.Classes, func(k abi.ClassKey) uint64 { return k.Scope })
	scopes, ofHost := map[uint64]uint64{}, map[uint64]bool{}
	for row := range want.Endpoints.All() {
		for _, ref := range []abi.PolicyRef{row.Value.Egress, row.Value.Ingress} {
			scopes[ref.Table] = ref.Scope
			ofHost[ref.Table] = ofHost[ref.Table] || row.Key.ID == projections.HostID
		}
	}
	rank := func(table uint64) int {
		if ofHost[table] {
			return -1
		}
		return policyRows[table] + classRows[scopes[table]]
	}
	names, used := [...]string{projections.PolicyMap.Name(), projections.ClassMap.Name()}, [...]int{held.Policy.Len(), held.Classes.Len()}
	unfit = map[uint64]bool{}
	for _, table := range slices.SortedFunc(maps.Keys(scopes), func(a, b uint64) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b))
	}) {
		added := [...]int{policyRows[table], classRows[scopes[table]]}
		for i, name := range names {
			if need := used[i] + added[i]; added[i] > 0 && need > capacity[name] && !ofHost[table] {
				unfit[table], full = true, &datapath.FullError{Map: name, MaxEntries: capacity[name], Need: need, Unfit: need - capacity[name]}
			}
		}
		if !unfit[table] {
			used[0], used[1] = used[0]+added[0], used[1]+added[1]
			delete(classRows, scopes[table]) // tables may share a scope
		}
	}
	return unfit, full
}

// addedRows counts the rows of want that held lacks, by their owner.
func addedRows[K, V comparable](held, want *projections.Table[K, V], owner func(K) uint64) map[uint64]int {
	added := map[uint64]int{}
	for row := range want.All() {
		if _, has := held.Get(row.Key); !has {
			added[owner(row.Key)]++
		}
	}
	return added
}

// lockedBy returns the directions of endpoints that have an unfit table.
func lockedBy(full error, view fsm.View, t *projections.Tables, unfit map[uint64]bool) (locked []projections.Locked) {
	for e := range view.Endpoints() {
		row, ok := t.Endpoints.Get(projections.EndpointKey{ID: e.ID})
		if !ok || e.Node != t.Node {
			continue
		}
		for direction, ref := range map[policy.Direction]abi.PolicyRef{policy.Egress: row.Value.Egress, policy.Ingress: row.Value.Ingress} {
			if unfit[ref.Table] {
				locked = append(locked, projections.Locked{Endpoint: e.Ref, Direction: direction, Rules: ref.Table, Why: full})
			}
		}
	}
	return locked
}

// without returns tables that lack the rows of the unfit policy tables. An endpoint that had one is isolated, and has no rule.
func without(t *projections.Tables, unfit map[uint64]bool) (*projections.Tables, error) {
	var endpoints []*projections.Row[projections.EndpointKey, abi.EndpointValue]
	scopes := map[uint64]bool{}
	for shared := range t.Endpoints.All() {
		row := *shared
		for _, ref := range []*abi.PolicyRef{&row.Value.Egress, &row.Value.Ingress} {
			if unfit[ref.Table] {
				*ref = abi.PolicyRef{Flags: abi.PolicyEnforced | ref.Flags&abi.PolicyAudit}
			}
			scopes[ref.Scope] = true
		}
		endpoints = append(endpoints, &row)
	}
	rest := *t
	var errs [3]error
	rest.Endpoints, errs[0] = projections.EndpointMap.Table(endpoints)
	rest.Policy, errs[1] = projections.PolicyMap.Table(rowsWith(&t.Policy, func(k abi.PolicyKey) bool { return !unfit[k.Table] }))
	rest.Classes, errs[2] = projections.ClassMap.Table(rowsWith(&t.Classes, func(k abi.ClassKey) bool { return scopes[k.Scope] }))
	return &rest, errors.Join(errs[:]...)
}

func rowsWith[K, V comparable](t *projections.Table[K, V], keep func(K) bool) (rows []*projections.Row[K, V]) {
	for row := range t.All() {
		if keep(row.Key) {
			rows = append(rows, row)
		}
	}
	return rows
}
