package subscription

import (
	"context"
	"fmt"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// An apply, a restore or a revert is one event in a stream of its own. Its record names the objects that it has changed, so
// that it belongs to their streams too (ADR 150).

// States returns the state at a revision. It is a past.Past.
type States interface {
	View(context.Context, log.Revision) (fsm.View, error)
}

// These keep a record below the 4 MiB that clients of gRPC and NATS accept.
const (
	maxValueBytes = 512 << 10
	maxChanges    = 10_000
)

// objectKind has the folder of a table's streams, and the kinds of events that set and delete its objects.
type objectKind struct {
	folder       string
	set, deleted log.Kind
}

// objectKinds has each table whose objects a restore can have.
var objectKinds = map[string]objectKind{
	"namespace":    {"namespace", log.KindNamespaceSet, log.KindNamespaceDeleted},
	"node":         {"node", log.KindNodeLabelled, log.KindNodeLabelled},
	"policy":       {"policy", log.KindPolicySet, log.KindPolicyDeleted},
	"settings":     {"cluster/settings", log.KindClusterConfigured, log.KindClusterConfigured},
	"service":      {"service", log.KindServiceSet, log.KindServiceDeleted},
	"backend-list": {"backends", log.KindBackendsChanged, log.KindBackendsDeleted},
	"cluster":      {"clustermesh", log.KindClusterConnected, log.KindClusterDisconnected},
	"export":       {"export", log.KindServiceExported, log.KindServiceUnexported},
	"assertion":    {"assertion", log.KindAssertionSet, log.KindAssertionDeleted},
	"edge":         {"edge", log.KindEdgeSet, log.KindEdgeDeleted},
}

// ChangeOf returns the change that an object of an event stands for.
func ChangeOf(o *eventpb.Object) *varvev1.ObjectChange {
	if o.Value == nil {
		return &varvev1.ObjectChange{Stream: o.Stream, Kind: objectKinds[o.Kind].deleted.String(), Deleted: true}
	}
	return &varvev1.ObjectChange{Stream: o.Stream, Kind: objectKinds[o.Kind].set.String(), Object: &eventpb.Object{Value: o.Value}}
}

// restoresObjects reports whether a record may have changes.
func restoresObjects(r log.Record) bool {
	kind := log.PeekKind(r.Event)
	return r.Outcome == log.OutcomeApplied && (kind == log.KindObjectsRestored || kind == log.KindSnapshotRestored)
}

// Complete returns a record with all its changes. states may be nil.
func Complete(ctx context.Context, states States, r log.Record) (*varvev1.Record, error) {
	m, err := Proto(r)
	if err == nil && restoresObjects(r) {
		addChanges(ctx, states, m, func(string) bool { return true })
	}
	return m, err
}

// addChanges adds the changes of the wanted streams, or says why they are not known.
func addChanges(ctx context.Context, states States, m *varvev1.Record, wanted func(stream string) bool) {
	objects, err := changedObjects(ctx, states, m, wanted)
	if err != nil {
		m.ChangesUnknown = err.Error()
		return
	}
	for _, o := range objects {
		m.Changes = append(m.Changes, ChangeOf(o))
	}
}

func changedObjects(ctx context.Context, states States, m *varvev1.Record, wanted func(string) bool) ([]*eventpb.Object, error) {
	restored := m.Event.GetObjectsRestored()
	unwanted := func(o *eventpb.Object) bool { return !wanted(o.Stream) }
	own := slices.DeleteFunc(slices.Clone(restored.GetObjects()), unwanted)
	hasAll := restored != nil && restored.Parts == 0
	mayStay := func(o *eventpb.Object) bool { return o.Value != nil && len(o.Replaces) > 0 }
	if hasAll && !slices.ContainsFunc(own, mayStay) {
		return own, nil
	}
	before, err := stateAt(ctx, states, m.Revision-1)
	switch {
	case err != nil && hasAll: // some of these may only have joined a set
		return own, ctx.Err()
	case err != nil:
		return nil, err
	case restored == nil:
		return wholeChanges(ctx, states, before, unwanted)
	case !hasAll:
		own = append(slices.DeleteFunc(before.StagedObjects(), unwanted), own...)
	}
	return slices.DeleteFunc(own, before.KeepsValue), nil
}

// wholeChanges returns the objects that a snapshot-restored has changed.
func wholeChanges(
	ctx context.Context, states States, before fsm.View, unwanted func(*eventpb.Object) bool,
) (all []*eventpb.Object, _ error) {
	after, err := states.View(ctx, before.Revision()+1)
	if err != nil {
		return nil, err
	}
	for _, c := range restore.Changes(before, after) {
		if o := c.Object(); !c.OnlySets() && !unwanted(o) {
			all = append(all, &eventpb.Object{Kind: o.Kind, Stream: o.Stream, Value: c.To.GetValue()})
		}
	}
	return all, nil
}

func stateAt(ctx context.Context, states States, revision uint64) (fsm.View, error) {
	if states == nil {
		return fsm.View{}, fmt.Errorf("the state at revision %d is not at hand", revision)
	}
	return states.View(ctx, log.Revision(revision))
}

// Fit leaves out values, and then changes, until a record fits into a message.
func Fit(m *varvev1.Record) {
	if len(m.Changes) > maxChanges {
		m.ChangesUnknown = fmt.Sprintf("it has %d changes, and only the first %d are listed; read fewer streams", len(m.Changes), maxChanges)
		m.Changes = m.Changes[:maxChanges]
	}
	size := 0
	for i, c := range m.Changes {
		size += c.Object.SizeVT()
		if size > maxValueBytes && i > 0 {
			c.Object = nil
		}
	}
}
