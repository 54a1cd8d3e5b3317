package audit

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
)

// An undoing may help although the change has broken nothing. This file asks the past whether it has.

// workedAround reports whether the connection worked for good before or after the group of a change, between the pods
// that the workloads had then. A workload that had none before the change counts as working, if it had an earlier one.
func (d *diagnoser) workedAround(c *trial.Change, after bool) bool {
	at := d.groupStart(c.Revision) - 1
	if after {
		at = d.groupEnd(c.Revision)
	}
	var excerpt fsm.View
	var rollout *trial.Change
	if after {
		rollout = c
	}
	for _, x := range d.changes {
		if after && x.Revision <= at {
			excerpt = x.Is
			break
		}
		if !after && x.Revision > at {
			excerpt = x.Was
		}
	}
	// An excerpt lacks pods of other names, and earlier owners of an address.
	if excerpt.Revision() != 0 && d.byName() {
		state := d.without(excerpt, rollout)
		if q, missing := d.predecessors(state.View()); missing == "" {
			return d.works(state, q, d.keep)
		}
	}
	return d.workedAt(at, rollout, !after)
}

// workedLater reports whether the connection worked for good at some time after a change. Its pods may be newer than that.
func (d *diagnoser) workedLater(c *trial.Change) bool {
	times := []log.Revision{d.in.workedAt()}
	if d.flip != nil && d.flip.Before == Allowed {
		times = append(times, d.groupStart(d.flip.Revision)-1)
	}
	return slices.ContainsFunc(slices.Compact(times), func(at log.Revision) bool {
		return at > d.groupEnd(c.Revision) && at <= d.whole.Revision() && d.workedAt(at, c, false)
	})
}

// without returns a copy of an excerpt that lacks the pods which a rollout is about to replace. rollout may be nil.
func (d *diagnoser) without(excerpt fsm.View, rollout *trial.Change) *trial.State {
	state := trial.New(excerpt)
	d.err = cmp.Or(d.err, state.Remove(rollout.Replaced(excerpt)))
	return state
}

// workedAt is workedAround for a revision. mayPause says that a workload without pods counts as working, if it had one before.
func (d *diagnoser) workedAt(at log.Revision, rollout *trial.Change, mayPause bool) bool {
	view, err := d.Past.View(d.ctx, at)
	d.err = cmp.Or(d.err, err)
	if d.err != nil {
		return false
	}
	q, missing := d.predecessors(view)
	if missing != "" {
		return mayPause && d.ranBefore(missing, at) && !hasWorkload(view, missing)
	}
	keep, err := d.filterFor(d.ctx, q, view, at)
	d.err = err
	if err != nil {
		return false
	}
	for ref := range d.keep.services {
		keep.addService(ref)
	}
	return d.works(d.without(keep.excerpt(view).View(), rollout), q, keep)
}

// reactionTime is how long nodes and the leader may need to notice a change.
const reactionTime = 2 * time.Minute

// reactsTo reports whether the flip is a failed health check or a lost owner, just after a change of the check or of an L2 policy.
func (d *diagnoser) reactsTo(c *trial.Change) bool {
	kind := d.eventAt(d.flip.Revision).Kind
	return d.flip.TimeNS-c.TimeNS < int64(reactionTime) && slices.ContainsFunc(c.Objects, func(x restore.Change) bool {
		checkFailed := kind == log.KindBackendsChecked && x.Object().GetService() != nil
		ownerLost := kind == log.KindAddressesMoved && x.Object().GetEdge() != nil
		return checkFailed || ownerLost
	})
}

// addressMoved returns the revision at which the client first got the addresses that fail now, if it got working ones
// for the same name between a change and then; otherwise 0.
func (d *diagnoser) addressMoved(c *trial.Change) log.Revision {
	for _, name := range slices.Sorted(maps.Keys(d.names)) {
		q := d.q.toward(peerref.OfDNSName(name))
		var moved log.Revision
		var earlier lookedUp
		_, err := d.findNames(d.ctx, q, d.readFrom, d.whole, func(at log.Revision, got lookedUp) {
			switch {
			case moved != 0:
			case slices.ContainsFunc(got[name], func(a netip.Addr) bool { return slices.Contains(d.names[name], a) }):
				moved = at
			case at > c.Revision:
				earlier = got
			}
		})
		d.err = cmp.Or(d.err, err)
		if d.err != nil || earlier == nil {
			continue
		}
		q = q.toward(peerref.OfAddress(earlier[name][0]))
		q.supposed = nil
		if works, err := earlier.works(q, d.ask(d.now)); err != nil || works {
			d.err = err
			return moved
		}
	}
	return 0
}

// byName reports whether the question gives no endpoint by its address.
func (d *diagnoser) byName() bool {
	return !slices.ContainsFunc([]peerref.Name{d.q.From, d.q.To}, func(n peerref.Name) bool {
		return n.Kind == peerref.Address && len(d.now.ServicesWithAddress(n.Addr)) == 0
	})
}

// predecessors returns the question for the pods of an earlier View, or else a workload that has none there.
func (d *diagnoser) predecessors(view fsm.View) (q Query, missing string) {
	q = d.q
	q.TimeNS = view.TimeNS()
	ends := q.Pair
	for _, n := range []*peerref.Name{&ends.From, &ends.To} {
		e, exists := d.now.Endpoint(n.Ref)
		if !exists || n.Kind != peerref.Pod {
			continue
		}
		earlier := d.predecessor(view, e)
		if earlier == "" {
			return q, workload.NameOf(n.Ref.String())
		}
		*n = peerref.OfPod(fsm.ParseEndpointRef(earlier))
	}
	return q.Between(ends), ""
}

func hasWorkload(view fsm.View, name string) bool {
	return slices.ContainsFunc(slices.Collect(view.EndpointsIn(fsm.ParseEndpointRef(name).Namespace)), func(e *fsm.Endpoint) bool {
		return workload.NameOf(e.Ref.String()) == name
	})
}

// ranBefore reports whether a workload had an endpoint not long before a revision.
func (d *diagnoser) ranBefore(workload string, at log.Revision) bool {
	if first, seen := d.seen[workload]; !seen || first > at {
		d.read(d.Past.Near(at-min(at, d.firstSpan()*spanGrowth)), at)
	}
	first, seen := d.seen[workload]
	return seen && first <= at
}

// predecessor returns the endpoint of a View that has the name of a later one, or else is the most like it among those
// of its workload or with its labels; "" if there is none.
func (d *diagnoser) predecessor(view fsm.View, e *fsm.Endpoint) (found string) {
	if _, ok := view.Endpoint(e.Ref); ok {
		return e.Ref.String()
	}
	best := -1
	for old := range view.EndpointsIn(e.Ref.Namespace) {
		related := trial.Lineage(old.Ref) == trial.Lineage(e.Ref)
		if still, lives := d.whole.Endpoint(old.Ref); lives && trial.Numbered(e.Ref) && still.Identity != e.Identity {
			related = false // another member, with another role
		}
		common := 0
		for key, value := range e.Labels {
			if has, ok := old.Labels[key]; ok && has == value {
				common++
			}
		}
		if common <= best {
			continue
		}
		if related || (common > 0 && maps.Equal(old.Labels, e.Labels)) {
			found, best = old.Ref.String(), common
		}
	}
	return found
}
