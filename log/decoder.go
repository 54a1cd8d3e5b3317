package log

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/log/eventpb"
)

// Decoder decodes one event after the other into the same messages. Most events of a log
// are about endpoints; for these it neither copies bytes nor allocates messages. The zero
// value is ready to use. A Decoder must not be copied, nor used by two goroutines at a
// time.
type Decoder struct {
	event   eventpb.Event
	actor   eventpb.Actor
	origin  eventpb.Origin
	ref     eventpb.EndpointRef
	created eventpb.EndpointCreated
	updated eventpb.EndpointUpdated
	deleted eventpb.EndpointDeleted

	// The same messages, wrapped as payloads of Event.
	asCreated eventpb.Event_EndpointCreated
	asUpdated eventpb.Event_EndpointUpdated
	asDeleted eventpb.Event_EndpointDeleted

	endpoint   eventpb.SnapshotEndpoint
	asEndpoint eventpb.SnapshotRecord_Endpoint
}

// Unmarshal decodes like the function Unmarshal, but reuses memory. The event, its actor
// and its origin are valid until the next call; strings and the payload stay valid. An
// event that creates, updates or deletes an endpoint is an exception: all of it is valid
// only until the next call, and only while b does not change. A caller that keeps a part of
// it must copy that part.
func (d *Decoder) Unmarshal(b []byte) (*eventpb.Event, error) {
	if err := checkEvent(b); err != nil {
		return nil, err
	}
	kind := PeekKind(b)
	switch kind {
	case KindEndpointCreated, KindEndpointUpdated, KindEndpointDeleted:
	default:
		b = bytes.Clone(b) // all strings point into this copy
	}
	d.prepare(kind)
	if err := d.event.UnmarshalVTUnsafe(b); err != nil {
		return nil, corruptf("event: %v", err)
	}
	return &d.event, nil
}

// prepare empties the messages that an event of this kind needs, and puts them into
// d.event. The generated decoder then fills them instead of allocating new ones.
func (d *Decoder) prepare(kind Kind) {
	d.event.Reset()
	d.actor.Reset()
	d.origin.Reset()
	d.event.Actor, d.event.Origin = &d.actor, &d.origin
	switch kind {
	case KindEndpointCreated:
		d.asCreated.EndpointCreated = d.emptyCreated()
		d.event.Payload = &d.asCreated
	case KindEndpointUpdated:
		m := &d.updated
		d.ref.Reset()
		labels := m.Labels
		m.Reset()
		clear(labels)
		m.Ref, m.Labels = &d.ref, labels
		d.asUpdated.EndpointUpdated = m
		d.event.Payload = &d.asUpdated
	case KindEndpointDeleted:
		d.deleted.Reset()
		d.ref.Reset()
		d.deleted.Ref = &d.ref
		d.asDeleted.EndpointDeleted = &d.deleted
		d.event.Payload = &d.asDeleted
	}
}

func (d *Decoder) emptyCreated() *eventpb.EndpointCreated {
	m := &d.created
	d.ref.Reset()
	labels, addresses := m.Labels, m.Addresses[:0]
	m.Reset()
	clear(labels)
	m.Ref, m.Labels, m.Addresses = &d.ref, labels, addresses
	return m
}

// SnapshotRecord decodes a record of a snapshot, as strictly as UnmarshalMessage. Most records are endpoints. Such a
// result is valid only until the next call, and only while b does not change.
func (d *Decoder) SnapshotRecord(b []byte) (*eventpb.SnapshotRecord, error) {
	record := new(eventpb.SnapshotRecord)
	if num, _, _ := protowire.ConsumeTag(b); num != fieldSnapshotEndpoint {
		return record, UnmarshalMessage(b, record)
	}
	if err := snapshotSchema.check(b); err != nil {
		return nil, err
	}
	d.endpoint.Reset()
	d.endpoint.Created, d.asEndpoint.Endpoint = d.emptyCreated(), &d.endpoint
	record.Record = &d.asEndpoint
	if err := record.UnmarshalVTUnsafe(b); err != nil {
		return nil, corruptf("%s: %v", snapshotSchema.name, err)
	}
	return record, nil
}

// fieldSnapshotEndpoint is the number of SnapshotRecord.endpoint.
const fieldSnapshotEndpoint = 4
