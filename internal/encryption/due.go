//go:build linux

package encryption

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections/ipsec"
)

// afterChange is when a step follows one that a change has caused. It removes the states that have been idle since.
const afterChange = 3 * encryptionEvery

// inputs is what a step reads beside the nodes and the kernel.
type inputs struct {
	keys       []ipsec.Key
	period     period
	scope      *eventpb.EncryptionScope
	conditions fsm.Position
}

// schedule says when a step is needed. A step reads all nodes, and all states of the kernel (ADR 152).
type schedule struct {
	node  string
	nodes index.NodeFeed
	last  inputs
	// changed says that something has since the last step.
	changed bool
	// checkAt is when the kernel is compared even without a change.
	checkAt time.Time
}

// follow reports whether nodes have changed so that a step may do something.
func (s *schedule) follow(view fsm.View) bool {
	me, _ := view.Node(s.node)
	s.nodes.Follow(view, func(was, is *fsm.Node) { s.changed = s.changed || !isRoutine(me, was, is) })
	return s.changed
}

// due is for a timer.
func (s *schedule) due(view fsm.View, in inputs, now time.Time) bool {
	sameKey := func(a, b ipsec.Key) bool { return a.ID == b.ID && a.Check == b.Check }
	sameKeys := slices.EqualFunc(in.keys, s.last.keys, sameKey) && in.period == s.last.period
	same := sameKeys && proto.Equal(in.scope, s.last.scope) && view.SameRows(s.last.conditions, fsm.ChangeCondition)
	s.changed = s.changed || !same
	return s.follow(view) || !now.Before(s.checkAt)
}

// stepped notes a step that has begun at a time.
func (s *schedule) stepped(view fsm.View, in inputs, peers int, now time.Time) {
	pause := timing.Paced(encryptionEvery, peers)
	if s.follow(view) {
		pause = min(pause, afterChange)
	}
	s.last, s.changed, s.checkAt = in, false, now.Add(pause-encryptionEvery/2) // so that a tick is not missed by a moment
}

// isRoutine reports whether another node has only confirmed the keys of third ones. All nodes do that after each new key.
func isRoutine(me, was, is *fsm.Node) bool {
	for _, n := range []*fsm.Node{me, was, is} {
		if n == nil || AnnouncedCoverage(n) == nil {
			return false
		}
	}
	confirmed := min(was.Encryption.Ready, is.Encryption.Ready) >= newest(me.Encryption)
	sameKeys := slices.Equal(was.Encryption.Keys, is.Encryption.Keys) && proto.Equal(was.Encryption.Scope, is.Encryption.Scope)
	sameMachine := is.Name != me.Name && was.Revision == is.Revision
	return sameMachine && confirmed && sameKeys
}

func newest(e *fsm.Encryption) log.Revision {
	revision := e.Since
	for _, k := range e.Keys {
		revision = max(revision, k.Revision)
	}
	return revision
}
