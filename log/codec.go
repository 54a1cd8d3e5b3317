package log

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log/eventpb"
)

// Message is a message of package eventpb.
type Message interface {
	proto.Message
	MarshalVT() ([]byte, error)
	UnmarshalVT([]byte) error
}

// Marshal encodes an event as it will be stored. Equal events have equal bytes: map entries
// are sorted by key. What Marshal returns can always be decoded again. The error is
// ErrTooLarge, ErrInvalid (a string is not UTF-8), or ErrUpgradeNeeded (the event has a
// field that this version does not know).
func Marshal(e *eventpb.Event) ([]byte, error) { return AppendEvent(nil, e) }

// AppendEvent appends to b what Marshal returns. With an error, it returns b unchanged.
func AppendEvent(b []byte, e *eventpb.Event) ([]byte, error) {
	if e == nil {
		return b, fmt.Errorf("%w: nil", ErrInvalid)
	}
	start, size := len(b), e.SizeVT()
	if size > MaxEventBytes {
		return b, fmt.Errorf("event of %d bytes, at most %d are allowed: %w", size, MaxEventBytes, ErrTooLarge)
	}
	out := slices.Grow(b, size)[:start+size]
	if _, err := e.MarshalToSizedBufferVT(out[start:]); err != nil {
		return b, fmt.Errorf("%w: %s: %w", ErrInvalid, eventSchema.name, err)
	}
	if err := eventSchema.finish(out[start:]); err != nil {
		return b, err
	}
	return out, nil
}

// Unmarshal decodes an event. It is stricter than protobuf. A field that this version does not know, at any depth, is
// ErrUpgradeNeeded and never skipped. The error is ErrCorrupt for bytes that do not decode, numbers out of range,
// strings that are not UTF-8, and a field or a oneof that is given twice. The event does not alias b. All its strings
// share one copy of b, so a caller that keeps one string keeps the whole copy in memory.
func Unmarshal(b []byte) (*eventpb.Event, error) {
	if err := checkEvent(b); err != nil {
		return nil, err
	}
	// All strings point into this one copy of b. That is one allocation instead of one for
	// each string.
	e := new(eventpb.Event)
	if err := e.UnmarshalVTUnsafe(bytes.Clone(b)); err != nil {
		return nil, corruptf("event: %v", err)
	}
	return e, nil
}

func checkEvent(b []byte) error {
	if len(b) > MaxEventBytes {
		return corruptf("event of %d bytes: longer than %d", len(b), MaxEventBytes)
	}
	return eventSchema.check(b)
}

// MarshalMessage encodes any message of package eventpb like Marshal, but without a size limit.
func MarshalMessage(m Message) ([]byte, error) {
	s, err := schemaOf(m)
	if err != nil {
		return nil, err
	}
	b, err := m.MarshalVT()
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrInvalid, s.name, err)
	}
	if err := s.finish(b); err != nil {
		return nil, err
	}
	return b, nil
}

// AppendSnapshotRecord appends to b what MarshalMessage returns.
func AppendSnapshotRecord(b []byte, r *eventpb.SnapshotRecord) ([]byte, error) {
	start, size := len(b), r.SizeVT()
	out := slices.Grow(b, size)[:start+size]
	if _, err := r.MarshalToSizedBufferVT(out[start:]); err != nil {
		return b, fmt.Errorf("%w: %s: %w", ErrInvalid, snapshotSchema.name, err)
	}
	if err := snapshotSchema.finish(out[start:]); err != nil {
		return b, err
	}
	return out, nil
}

// finish checks a message that was just encoded, and sorts its maps.
func (s *schema) finish(b []byte) error {
	if err := s.check(b); err != nil {
		if corrupt := (*CorruptError)(nil); errors.As(err, &corrupt) {
			return fmt.Errorf("%w: %s", ErrInvalid, corrupt.What)
		}
		return err
	}
	s.sortMaps(b)
	return nil
}

// UnmarshalMessage decodes b into the empty message m. It is as strict as Unmarshal.
func UnmarshalMessage(b []byte, m Message) error {
	s, err := schemaOf(m)
	if err != nil {
		return err
	}
	if err := s.check(b); err != nil {
		return err
	}
	if err := m.UnmarshalVT(b); err != nil {
		return corruptf("%s: %v", s.name, err)
	}
	return nil
}

// Fingerprint is equal for two events only if they are the same request. A retry has the same fingerprint, because it
// leaves out the fields that may differ in a retry: time, the actor's name (which has a process id), the node that took
// the request, and the number in a session. It covers the actor's role, the stream, the expected revision, the journal
// sequence number and the payload. event is the encoding of e as stored; Unmarshal has accepted it.
func Fingerprint(event []byte, e *eventpb.Event) Hash {
	var stack [1024]byte
	b := protowire.AppendVarint(stack[:0], uint64(uint32(e.GetActor().GetRole())))
	fields := len(b)
	for rest := event; len(rest) > 0; {
		num, _, n := protowire.ConsumeField(rest)
		if n < 0 {
			break
		}
		if num >= fieldStream && num != fieldSession && num != fieldSessionSeq {
			b = append(b, rest[:n]...)
		}
		rest = rest[n:]
	}
	if eventSchema.mapsSorted(b[fields:]) {
		return sha256.Sum256(b)
	}
	other := bytes.Clone(b) // Marshal did not write this event. A copy, so that b can stay on the stack
	eventSchema.sortMaps(other[fields:])
	return sha256.Sum256(other)
}

// Numbers of fields in Event. fieldStream is the first that belongs to a request's
// fingerprint; time, actor, origin and request id come before it.
const (
	fieldStream     = 5
	fieldSession    = 8
	fieldSessionSeq = 9
)
