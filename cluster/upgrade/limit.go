package upgrade

import (
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Admit returns an error that wraps [log.ErrInvalid] if the previous release cannot read an event. If a node
// describes itself, Admit only removes the new fields, because the node could not start otherwise.
func Admit(view fsm.View, e *eventpb.Event) error {
	l := limitAt(view)
	if e.GetUpgradeFinished() != nil || !slices.ContainsFunc(l.watched, e.ProtoReflect().Has) || isNew(view) {
		return nil
	}
	joined := e.GetNodeJoined()
	if joined != nil {
		l.allowed.Trim(joined)
	}
	field := l.allowed.FirstUnknown(e)
	if field == "" {
		return nil
	}
	return fmt.Errorf("%w: the upgrade is not finished, and %s cannot read %s; run `varve cluster upgrade finish`, "+
		"after which you cannot go back", log.ErrInvalid, previous(view), field)
}

// AdmitNode returns an error if a machine that wants to join would stop at the log. vocabulary is its [Vocabulary].
func AdmitNode(view fsm.View, version string, vocabulary []string) error {
	finished := view.FinishedUpgrade()
	for _, field := range finished.Vocabulary {
		if !slices.Contains(vocabulary, field) {
			return fmt.Errorf("version: %.80q cannot read the log of this cluster; install %s on this machine: %w",
				version, finished.Version, log.ErrUpgradeNeeded)
		}
	}
	return nil
}

// Trim removes the fields that the previous release cannot read.
func Trim(view fsm.View, m log.Message) {
	l := limitAt(view)
	if len(l.waiting) > 0 && !isNew(view) {
		l.allowed.Trim(m)
	}
}

// isNew reports whether the first node has yet to create the cluster.
func isNew(view fsm.View) bool {
	for range view.AllNodes() {
		return false
	}
	return true
}

// limit says what a cluster may write.
type limit struct {
	recorded []string // the vocabulary of its last finished upgrade
	allowed  log.Vocabulary
	waiting  []protoreflect.FieldDescriptor // those that this version has, and allowed lacks
	watched  []protoreflect.FieldDescriptor // those of Event that can contain a waiting one
}

// lastLimit is a cache, because each append needs the limit.
var lastLimit atomic.Pointer[limit]

func limitAt(view fsm.View) *limit {
	recorded := view.FinishedUpgrade().Vocabulary
	l := lastLimit.Load()
	if l == nil || !slices.Equal(l.recorded, recorded) {
		l = newLimit(recorded)
		lastLimit.Store(l)
	}
	return l
}

func newLimit(recorded []string) *limit {
	l := &limit{recorded: recorded, allowed: maps.Clone(log.CurrentVocabulary())}
	for _, field := range newFields() {
		if slices.Contains(recorded, nameOf(field)) {
			continue
		}
		l.waiting = append(l.waiting, field)
		numbers := l.allowed[messageOf(field)]
		at := slices.Index(numbers, field.Number())
		l.allowed[messageOf(field)] = slices.Concat(numbers[:at], numbers[at+1:])
	}
	fields := new(eventpb.Event).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		if len(l.waitingIn(field, map[protoreflect.FullName]bool{})) > 0 {
			l.watched = append(l.watched, field)
		}
	}
	return l
}

// waitingIn returns the outermost fields that wait: the field itself, or those inside it. It skips those in seen.
func (l *limit) waitingIn(field protoreflect.FieldDescriptor, seen map[protoreflect.FullName]bool) (found []protoreflect.FieldDescriptor) {
	if seen[field.FullName()] {
		return nil
	}
	seen[field.FullName()] = true
	if slices.Contains(l.waiting, field) {
		return append(found, field)
	}
	if field.Message() == nil {
		return nil
	}
	inner := field.Message().Fields()
	for i := range inner.Len() {
		found = append(found, l.waitingIn(inner.Get(i), seen)...)
	}
	return found
}
