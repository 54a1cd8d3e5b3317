package sqltable

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/subscription"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

// Event is a row of the table events.
type Event struct {
	Revision  int64  `parquet:"revision"`
	Time      int64  `parquet:"event_time,timestamp(microsecond)"`
	Kind      string `parquet:"kind,dict"`
	Stream    string `parquet:"stream,dict"`
	Namespace string `parquet:"namespace,optional,dict"`
	Name      string `parquet:"name,optional,dict"`
	Actor     string `parquet:"actor,optional,dict"`
	ActorRole string `parquet:"actor_role,dict"`
	Node      string `parquet:"node,optional,dict"`
	Applied   bool   `parquet:"applied"`
	Rejection string `parquet:"rejection,optional,dict"`
	Payload   string `parquet:"payload,optional,plain"`
	Chain     string `parquet:"chain,optional,plain"`
	PartOf    string `parquet:"part_of,optional,dict"`
}

func eventRow(r *varvev1.Record) (Event, error) {
	e := r.GetEvent()
	payload, err := payloadJSON(e)
	if err != nil {
		return Event{}, fmt.Errorf("revision %d: %w", r.Revision, err)
	}
	namespace, name := objectOf(e.GetStream())
	return Event{
		Revision:  int64(r.Revision),
		Time:      micros(r.TimeUnixNs),
		Kind:      r.Kind,
		Stream:    e.GetStream(),
		Namespace: namespace,
		Name:      name,
		Actor:     e.GetActor().GetName(),
		ActorRole: strings.ToLower(strings.TrimPrefix(e.GetActor().GetRole().String(), "ROLE_")),
		Node:      e.GetOrigin().GetNode(),
		Applied:   r.Outcome == varvev1.Outcome_OUTCOME_APPLIED,
		Rejection: validUTF8(r.Reason),
		Payload:   payload,
		Chain:     hex.EncodeToString(r.Chain),
	}, nil
}

// changeRow returns the row for one change of a restore, whose own row is given.
func changeRow(restore *Event, c *varvev1.ObjectChange) (Event, error) {
	row := *restore
	row.Kind, row.Stream, row.PartOf = c.Kind, c.Stream, restore.Stream
	row.Namespace, row.Name = objectOf(c.Stream)
	row.Chain, row.Payload = "", ""
	if c.Object == nil {
		return row, nil
	}
	m := c.Object.ProtoReflect()
	value := m.Get(m.WhichOneof(m.Descriptor().Oneofs().ByName("value"))).Message().Interface()
	if service := c.Object.GetService(); service != nil {
		value = service.Set
	}
	doc, err := pbjson.MarshalWhole(value)
	row.Payload = string(doc)
	return row, err
}

// parts has the staged objects of the last restore. They complete the changes that did not fit into its record.
type parts struct {
	stream string
	staged []*eventpb.Object
}

// changesOf must get the records in their order.
func (p *parts) changesOf(r *varvev1.Record) []*varvev1.ObjectChange {
	if part := r.Event.GetSnapshotStaged(); part != nil && r.Outcome == varvev1.Outcome_OUTCOME_APPLIED {
		if part.Part == 0 {
			*p = parts{stream: r.Event.Stream}
		}
		p.staged = append(p.staged, part.Objects...)
	}
	restored := r.Event.GetObjectsRestored()
	if len(r.Changes) == 0 && r.ChangesUnknown == "" {
		return nil
	}
	objects := restored.GetObjects()
	if p.stream == r.Event.Stream {
		objects = slices.Concat(p.staged, objects)
	}
	if r.ChangesUnknown != "" && len(objects) > len(r.Changes) {
		var all []*varvev1.ObjectChange
		for _, o := range objects {
			all = append(all, subscription.ChangeOf(o))
		}
		return all
	}
	for _, c := range r.Changes {
		i, found := slices.BinarySearchFunc(objects, c.Stream, func(o *eventpb.Object, s string) int { return strings.Compare(o.Stream, s) })
		if found && c.Object == nil {
			c.Object = subscription.ChangeOf(objects[i]).Object
		}
	}
	return r.Changes
}

// payloadJSON leaves out the hash of a token: tables have more readers than the log.
func payloadJSON(e *eventpb.Event) (string, error) {
	if e.GetCredentialIssued() != nil {
		e = proto.CloneOf(e)
		e.GetCredentialIssued().SecretHash = nil
	}
	m := e.ProtoReflect()
	field := m.WhichOneof(m.Descriptor().Oneofs().ByName("payload"))
	if field == nil { // a kind of a later version
		return "", nil
	}
	doc, err := pbjson.MarshalWhole(m.Get(field).Message().Interface())
	return string(doc), err
}

// objectOf returns the object that a stream names.
func objectOf(stream string) (namespace, name string) {
	kind, rest, _ := strings.Cut(stream, "/")
	if kind == "policy" || kind == "edge" {
		_, rest, _ = strings.Cut(rest, "/")
	}
	switch kind {
	case "namespace":
		return rest, rest
	case "policy", "endpoint", "workload", "service", "backends", "export", "dns", "assertion":
		if namespace, name, ok := strings.Cut(rest, "/"); ok {
			return namespace, name
		}
	}
	return "", rest
}
