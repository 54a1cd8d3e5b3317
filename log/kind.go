package log

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/log/eventpb"
)

// Kind is the type of an event: the field number of its payload. A number never changes.
// People see the name.
type Kind uint32

// firstKind is the lowest field number of a payload; those below belong to the
// envelope.
const firstKind = 16

// kindInfo is what all events of a kind have in common.
type kindInfo struct {
	kind Kind
	name string
	// role is the only role that may append it. anyRole means: admins and nodes may.
	role eventpb.Role
	// stream returns the name of the event's stream, which follows from the payload.
	stream func(*eventpb.Event) (streamName, error)
	// owner returns the node that the payload names; it must be the event's origin. Nil if
	// payloads of this kind name no node.
	owner func(*eventpb.Event) string
}

const anyRole = eventpb.Role_ROLE_UNSPECIFIED

// byKind has the entry of each kind at the index of its number; nil if this version does
// not know the kind.
var byKind = func() (t [128]*kindInfo) {
	for i := range kinds {
		t[kinds[i].kind] = &kinds[i]
	}
	return t
}()

func (k Kind) info() *kindInfo {
	if int(k) >= len(byKind) {
		return nil
	}
	return byKind[k]
}

// Kinds returns every kind that this version knows, sorted by number.
func Kinds() []Kind {
	out := make([]Kind, len(kinds))
	for i := range kinds {
		out[i] = kinds[i].kind
	}
	return out
}

// String is the kind's name, e.g. "policy-set".
func (k Kind) String() string {
	if info := k.info(); info != nil {
		return info.name
	}
	return fmt.Sprintf("kind-%d", uint32(k))
}

// ParseKind is the inverse of Kind.String for the kinds that this version knows.
func ParseKind(name string) (Kind, error) {
	for i := range kinds {
		if kinds[i].name == name {
			return kinds[i].kind, nil
		}
	}
	return 0, fmt.Errorf("kind %.80q: unknown, want e.g. %q", name, kinds[0].name)
}

// IsNodeFact reports whether only a node can append the kind, as a fact about itself. Such
// events have a sequence number of the node. An exception: an admin, too, may say that a
// node has left.
func (k Kind) IsNodeFact() bool {
	info := k.info()
	return info != nil && (info.role == eventpb.Role_ROLE_NODE || k == KindNodeLeft)
}

// IsDNSFact reports whether a node's DNS proxy is the source of the kind. The proxy numbers
// these facts, separately from all other facts of the node.
func (k Kind) IsDNSFact() bool {
	return k == KindDNSObserved || k == KindDNSCollected || k == KindDNSChanged
}

// KindOf returns the kind of an event's payload. The error is ErrUpgradeNeeded if this
// version does not know the kind, and ErrInvalid if there is no payload.
func KindOf(e *eventpb.Event) (Kind, error) {
	if e == nil {
		return 0, fmt.Errorf("%w: nil", ErrInvalid)
	}
	if unknown := e.ProtoReflect().GetUnknown(); len(unknown) > 0 {
		for len(unknown) > 0 {
			num, _, n := protowire.ConsumeField(unknown)
			if n < 0 {
				return 0, corruptf("event: %v", protowire.ParseError(n))
			}
			if num >= firstKind {
				return 0, fmt.Errorf("event kind %d is unknown to this version: %w", num, ErrUpgradeNeeded)
			}
			unknown = unknown[n:]
		}
	}
	k, set := payloadKind(e)
	if !set {
		return 0, fmt.Errorf("%w: payload: none is set", ErrInvalid)
	}
	return k, nil
}
