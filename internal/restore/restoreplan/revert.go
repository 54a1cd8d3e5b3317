package restoreplan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/units"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/author"
	"github.com/varve-net/varve/log/eventpb"
)

// ErrRefused is wrapped by each error that says why an event cannot be reverted.
var ErrRefused = errors.New("the revert is refused, nothing was changed")

// Past gives the records and states of a log.
type Past interface {
	// Oldest is the revision before the first record that is kept.
	Oldest() log.Revision
	Record(context.Context, log.Revision) (log.Record, error)
	View(context.Context, log.Revision) (fsm.View, error)
}

// WhyNot says why no event of a kind can be reverted, or returns "".
func WhyNot(kind log.Kind) string {
	tables := fsm.Tables()
	i := slices.IndexFunc(tables, func(t *fsm.Table) bool { return slices.Contains(t.Events, kind) })
	switch {
	case i < 0:
		return "this version does not know its kind"
	case slices.Contains(tables[i].Undoable, kind):
		return ""
	case kind == log.KindClusterDisconnected:
		return "a disconnected cluster never gets its access back; `varve clustermesh connect` connects it again"
	case tables[i].Owner == fsm.OwnerCredential:
		return "it is about a credential, and a revoked one never comes back; `varve token` and `varve certificate` create and revoke them"
	case tables[i].Owner == fsm.OwnerReported:
		return "it states a fact about a node, a workload or the cluster, and only those who see the fact change it"
	}
	return "it changes no object"
}

// Revert is what undoes a group of events.
type Revert struct {
	// Before is the state before the group, and Last the group's last revision.
	Before  fsm.View
	Last    log.Revision
	Changes []Change
	// OfRestore says that the event was a restore, and neither a revert nor an apply.
	OfRestore bool
	// Stay has the reason for each stream of the group whose event cannot be undone.
	Stay [][2]string
	// Partial says that some changes between Before and Last stay in force.
	Partial bool
	// Revisions has the events that are undone for each stream, the newest first.
	Revisions map[string][]log.Revision

	index  map[string]int // of each stream in Changes
	merged bool           // an object keeps a later change
}

// PartialPrefix begins the name of a restore that is a Partial revert.
const PartialPrefix = "some-"

// Request says what to revert.
type Request struct {
	Revisions []log.Revision
	// Alone leaves the other events of their groups in force.
	Alone bool
	// Only has the streams of the objects to revert; empty: all.
	Only []string
	// KeepLater keeps later changes of the same objects, as [Change.KeepingLater] does.
	KeepLater bool
}

// NewRevert returns what undoes some events. It refuses if another event has changed one of their objects since;
// with KeepLater, only if the two changes conflict.
func NewRevert(ctx context.Context, past Past, now fsm.View, req Request) (all *Revert, err error) {
	for _, revision := range slices.Backward(slices.Sorted(slices.Values(req.Revisions))) {
		if all != nil && revision > all.Before.Revision() {
			continue // its group is undone already
		}
		r, err := revertOf(ctx, past, now, revision, req.Alone)
		if err != nil {
			return nil, err
		}
		if all == nil {
			all = &Revert{Last: r.Last, index: map[string]int{}, Revisions: map[string][]log.Revision{}}
		} else if r.Last != all.Before.Revision() {
			all.Partial = true
		}
		if whole := len(r.Changes); len(req.Only) > 0 {
			r.Changes = slices.DeleteFunc(r.Changes, func(c Change) bool { return !slices.Contains(req.Only, c.Object().Stream) })
			all.Partial = all.Partial || len(r.Changes) < whole
		}
		if err := all.add(ctx, past, now, r, req.KeepLater); err != nil {
			return nil, err
		}
	}
	for _, stream := range req.Only {
		if _, ok := all.index[stream]; !ok {
			return nil, fmt.Errorf("%w: only: these events have not changed %.300q; --dry-run without --only lists the streams", ErrRefused, stream)
		}
	}
	if len(req.Revisions) > 1 || all.merged {
		all.Changes = slices.DeleteFunc(all.Changes, func(c Change) bool { return Same(c.From, c.To) })
	}
	return all, nil
}

// add also undoes an earlier group.
func (r *Revert) add(ctx context.Context, past Past, now fsm.View, earlier *Revert, keepLater bool) error {
	for _, c := range earlier.Changes {
		o := c.Object()
		have, until := now.Object(o.Kind, o.Stream), now.Revision()
		i, again := r.index[o.Stream]
		if again {
			have, until = r.Changes[i].To, r.Before.Revision()
		}
		if !Same(c.From, have) {
			if !keepLater {
				return earlier.changedSince(ctx, past, until, c, "keep the later changes with --keep-later, revert them first")
			}
			to, err := c.KeepingLater(have, now.Cluster())
			if err != nil {
				return earlier.changedSince(ctx, past, until, c, err.Error()+"; revert the later changes first")
			}
			c = Change{From: have, To: to}
			r.merged = true
		}
		r.Revisions[o.Stream] = append(r.Revisions[o.Stream], earlier.Last)
		if again {
			r.Changes[i].To = c.To
		} else {
			r.index[o.Stream], r.Changes = len(r.Changes), append(r.Changes, c)
		}
	}
	r.Before, r.OfRestore, r.Stay = earlier.Before, r.OfRestore || earlier.OfRestore, append(r.Stay, earlier.Stay...)
	return nil
}

// revertOf returns what undoes one event or group, whatever has happened since.
func revertOf(ctx context.Context, past Past, now fsm.View, revision log.Revision, alone bool) (*Revert, error) {
	e, err := eventAt(ctx, past, revision)
	if err != nil {
		return nil, err
	}
	if e.rejected != "" {
		return nil, fmt.Errorf("%w: revision %d had no effect, because it was rejected: %s", ErrRefused, revision, e.rejected)
	}
	if why := WhyNot(e.kind); why != "" {
		return nil, fmt.Errorf("%w: revision %d is %s of %s: %s", ErrRefused, revision, e.kind, e.Stream, why)
	}
	objects := e.GetObjectsRestored()
	restoresObjects := objects != nil && objects.Reverts == 0 && objects.Applied == nil
	r := &Revert{Last: revision, OfRestore: e.GetSnapshotRestored() != nil || restoresObjects}
	first := revision
	alone = alone || e.Epoch != 0 // a follower of Kubernetes groups whatever arrives together
	if !alone && objects == nil && e.Actor.GetRole() != eventpb.Role_ROLE_RESTORER {
		first, err = r.endOfGroup(ctx, past, e, past.Oldest()+1)
		if err != nil {
			return nil, err
		}
		r.Last, err = r.endOfGroup(ctx, past, e, now.Revision())
		if err != nil {
			return nil, err
		}
	}
	r.Before, err = past.View(ctx, first-1)
	if err != nil {
		return nil, fmt.Errorf("the state before revision %d: %w", first, err)
	}
	after, err := past.View(ctx, r.Last)
	if err != nil {
		return nil, err
	}
	r.Changes = Changes(after, r.Before)
	return r, nil
}

// Group tells the atomic groups of events apart. The log stamps the events of a group with one time, in nanoseconds, and
// records them one after the other.
type Group struct {
	stampNS     int64
	actor, node string
}

// GroupOf returns the group of a record. A rejected one belongs to none.
func GroupOf(r *log.Record) Group {
	e, err := log.Unmarshal(r.Event)
	if err != nil {
		return Group{}
	}
	return GroupOfEvent(r, e)
}

// GroupOfEvent is [GroupOf] for a record whose event is decoded. A nil event belongs to none.
func GroupOfEvent(r *log.Record, e *eventpb.Event) Group {
	if e == nil || r.Outcome != log.OutcomeApplied {
		return Group{}
	}
	return Group{e.TimeUnixNs, e.GetActor().GetName(), e.GetOrigin().GetNode()}
}

// Same reports whether two adjacent records belong to one group.
func (g Group) Same(other Group) bool { return g == other && g.stampNS != 0 }

// event is a decoded record.
type event struct {
	*eventpb.Event
	revision log.Revision
	kind     log.Kind
	timeNS   int64
	rejected string
	group    Group
}

func eventAt(ctx context.Context, past Past, revision log.Revision) (event, error) {
	r, err := past.Record(ctx, revision)
	if err != nil {
		return event{}, err
	}
	e, err := log.Unmarshal(r.Event)
	return event{e, revision, log.PeekKind(r.Event), r.TimeNS, r.Reason, GroupOf(&r)}, err
}

// endOfGroup goes from an event towards a limit, and returns the last revision that belongs to the event's group.
func (r *Revert) endOfGroup(ctx context.Context, past Past, e event, limit log.Revision) (log.Revision, error) {
	end := e.revision
	for end != limit {
		next := end + 1
		if limit < end {
			next = end - 1
		}
		other, err := eventAt(ctx, past, next)
		if err != nil {
			return 0, err
		}
		if !e.group.Same(other.group) {
			break
		}
		if why := WhyNot(other.kind); why != "" {
			r.Stay = append(r.Stay, [2]string{other.Stream, why})
		}
		end = next
	}
	return end, nil
}

// changedSince returns the error for an object that has changed since the group. It searches the event that did it.
func (r *Revert) changedSince(ctx context.Context, past Past, until log.Revision, c Change, advice string) error {
	o := c.Object()
	same, differs := r.Last, until
	for same+1 < differs {
		middle := same + (differs-same)/2
		v, err := past.View(ctx, middle)
		if err != nil {
			return fmt.Errorf("%s has changed since revision %d: %w", o.Stream, r.Last, err)
		}
		if Same(c.From, v.Object(o.Kind, o.Stream)) {
			same = middle
		} else {
			differs = middle
		}
	}
	e, err := eventAt(ctx, past, differs)
	if err != nil {
		return err
	}
	return fmt.Errorf("%w: %s has changed since: at revision %d (%s, %s) by %s; "+
		"%s, or overwrite them with `varve snapshot restore --at %d --only %s`",
		ErrRefused, o.Stream, differs, e.kind, time.Unix(0, e.timeNS).UTC().Format(units.EventTime), author.Text(e.Actor.GetName()),
		advice, r.Before.Revision(), o.Stream)
}
