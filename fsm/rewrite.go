package fsm

import (
	"bytes"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Rewriter makes a second log that differs from a first one only in the content of its policies. Each event keeps its
// revision, time and outcome. Chain values and digests are those of the second log, so it replays like any other.
type Rewriter struct {
	original, rewritten *State
	edit                func(*eventpb.PolicySet)
}

// NewRewriter begins after a state. edit changes a policy in place; it must keep a valid policy valid, and equal ones equal.
// A restore that the state is staging is dropped.
func NewRewriter(before View, edit func(*eventpb.PolicySet)) (*Rewriter, error) {
	r := &Rewriter{original: Resume(before), rewritten: Resume(before), edit: edit}
	s := r.rewritten
	s.begin(s.revision)
	s.unstage()
	for row := range before.Policies() {
		set := proto.CloneOf(row.Set)
		if edit(set); proto.Equal(set, row.Set) {
			continue
		}
		compiled, err := policy.CompileStored(set)
		if err != nil {
			return nil, err
		}
		edited := *row
		edited.Policy = s.resolve(compiled)
		s.putPolicy(edited)
	}
	return r, nil
}

// View returns the state of the second log.
func (r *Rewriter) View() View { return r.rewritten.View() }

// Add takes the next record of the first log, and returns that of the second. After an error, the Rewriter is of no use.
func (r *Rewriter) Add(record log.Record) (log.Record, error) {
	event, err := r.rewrite(record.Event)
	if err == nil {
		_, _, err = r.original.Apply(record.Event)
	}
	if err != nil {
		return log.Record{}, fmt.Errorf("revision %d: %w", record.Revision, err)
	}
	made, result, err := r.rewritten.Apply(event)
	if err == nil && (made.Revision != record.Revision || made.Outcome != record.Outcome) {
		err = fmt.Errorf("revision %d: it has another outcome with other policies: %s", record.Revision, result.Reason)
	}
	return made, err
}

// rewrite edits the policies of an event, and the hashes by which it refers to earlier ones.
func (r *Rewriter) rewrite(event []byte) ([]byte, error) {
	e, err := log.Unmarshal(event)
	if err != nil {
		return nil, err
	}
	was, is := r.original, r.rewritten
	switch p := e.Payload.(type) {
	case *eventpb.Event_PolicySet:
		r.edit(p.PolicySet)
	case *eventpb.Event_SnapshotStaged:
		before := partDigest(p.SnapshotStaged)
		for _, set := range p.SnapshotStaged.Policies {
			r.edit(set)
		}
		r.rewriteObjects(p.SnapshotStaged.Objects)
		translate(&p.SnapshotStaged.Digest, before, partDigest(p.SnapshotStaged))
	case *eventpb.Event_SnapshotRestored:
		translate(&p.SnapshotRestored.Digest, stagedDigest(was), stagedDigest(is))
	case *eventpb.Event_ObjectsRestored:
		r.rewriteObjects(p.ObjectsRestored.Objects)
		translate(&p.ObjectsRestored.Digest, stagedDigest(was), stagedDigest(is))
		if applied := p.ObjectsRestored.Applied; applied != nil {
			translate(&applied.Replaces, was.setDigest(applied.Set), is.setDigest(applied.Set))
		}
	case *eventpb.Event_BackupRestored:
		translate(&p.BackupRestored.Chain, was.chain[:], is.chain[:])
	default:
		return event, nil
	}
	return log.Marshal(e)
}

func (r *Rewriter) rewriteObjects(objects []*eventpb.Object) {
	for _, o := range objects {
		if set := o.GetPolicy(); set != nil {
			r.edit(set)
		}
		if table, err := tableOfObject(o.GetKind()); err == nil { // else both logs reject the event
			translate(&o.Replaces, ObjectDigest(r.original.object(table, o.Stream)), ObjectDigest(r.rewritten.object(table, o.Stream)))
		}
	}
}

// translate replaces a hash that is right for the first log by the right one for the second. A wrong one stays wrong.
func translate(hash *[]byte, first, second []byte) {
	if bytes.Equal(*hash, first) {
		*hash = slices.Clone(second)
	}
}

func stagedDigest(s *State) []byte {
	sum := s.staged.digest.Sum()
	return sum[:]
}

// partDigest returns what [staging.add] expects of a part.
func partDigest(p *eventpb.SnapshotStaged) []byte {
	var rows log.Digest
	for _, n := range p.Namespaces {
		rows.Add(declaredNamespace(n.GetName(), appendMap(nil, n.GetLabels())))
	}
	for _, set := range p.Policies {
		if ref, err := policy.RefFromPB(set.GetRef()); err == nil { // else both logs reject the event
			rows.Add(declaredPolicy(policyKey(ref), appendPolicySet(nil, set)))
		}
	}
	for _, o := range p.Objects {
		rows.Add(stagedObject(encodeObject(o)))
	}
	sum := rows.Sum()
	return sum[:]
}
