package fsm

import (
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// RestoreEvents returns the events that restore the policies and namespaces of the View, in the
// order in which they must be appended. First come the parts: each has at least one row,
// and is at most about partBytes long. The last event makes all of them take effect.
// restore must be a new name for the restore.
func (v View) RestoreEvents(restore string, partBytes int) []*eventpb.Event {
	declared := v.DeclaredDigest()
	b := partBuilder{restore: restore, maxBytes: partBytes}
	for n := range v.Namespaces() {
		set := &eventpb.NamespaceSet{Name: n.Name, Labels: n.Labels}
		b.scratch = appendMap(b.scratch[:0], n.Labels)
		p := b.partFor(set.SizeVT(), declaredNamespace(n.Name, b.scratch))
		p.Namespaces = append(p.Namespaces, set)
	}
	for row := range v.Policies() {
		b.scratch = appendPolicySet(b.scratch[:0], row.Set)
		p := b.partFor(len(b.scratch), declaredPolicy(policyKey(row.Policy.Ref), b.scratch))
		p.Policies = append(p.Policies, row.Set)
	}
	b.end()
	return append(b.events, &eventpb.Event{Payload: &eventpb.Event_SnapshotRestored{SnapshotRestored: &eventpb.SnapshotRestored{
		Restore: restore,
		Parts:   uint32(len(b.events)),
		Digest:  declared[:],
		Source:  v.SnapshotSource(),
	}}})
}

// partBuilder distributes the rows over parts.
type partBuilder struct {
	restore  string
	maxBytes int
	events   []*eventpb.Event

	part    *eventpb.SnapshotStaged
	bytes   int
	digest  log.Digest
	scratch []byte
}

// partFor returns the part for the next row, a new one if the current part is full.
func (b *partBuilder) partFor(size int, hash log.Hash) *eventpb.SnapshotStaged {
	if b.part != nil && b.bytes+size > b.maxBytes {
		b.end()
	}
	if b.part == nil {
		b.part = &eventpb.SnapshotStaged{Restore: b.restore, Part: uint32(len(b.events))}
	}
	b.bytes += size
	b.digest.Add(hash)
	return b.part
}

func (b *partBuilder) end() {
	if b.part == nil {
		return
	}
	sum := b.digest.Sum()
	b.part.Digest = sum[:]
	b.events = append(b.events, &eventpb.Event{Payload: &eventpb.Event_SnapshotStaged{SnapshotStaged: b.part}})
	b.part, b.bytes, b.digest = nil, 0, log.Digest{}
}

// SnapshotSource names the View as the state from which a restore takes its objects.
func (v View) SnapshotSource() *eventpb.SnapshotSource {
	chain, digest := v.Chain(), v.Digest()
	return &eventpb.SnapshotSource{Revision: uint64(v.Revision()), TimeUnixNs: v.TimeNS(), Chain: chain[:], Digest: digest[:]}
}
