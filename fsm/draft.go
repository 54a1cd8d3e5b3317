package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/log/eventpb"
)

// ErrNeedsLog is returned by Draft.Apply if the event needs a number or a range that only the log can allocate.
// Another node could be asking for the same one at this moment.
var ErrNeedsLog = errors.New("only the log can give what it needs")

// Draft is the state as it will be when the log has also stored some facts of this node. A
// Draft has one writer, but any goroutine may use its Views. They have the revision, chain,
// time and digests of the log; the rows that the facts change have revision 0.
type Draft struct{ s *State }

// Draft returns a Draft that equals the View. It takes the same short time for a state of
// any size, and several goroutines may call it at once.
func (v View) Draft() *Draft { return &Draft{v.draftOf(v.log())} }

// draftOf returns a draft that begins with tables of v.
func (v View) draftOf(t *tables) *State {
	s := resumeTables(t)
	s.journal = t.journal
	s.drafted = slices.Clip(s.drafted)
	s.drafting, s.recorded = true, v.log()
	return s
}

// Apply adds a fact. With an error nothing has changed: it is ErrNeedsLog, or the reason
// for which the log would reject the event now.
func (d *Draft) Apply(event []byte) error {
	s := d.s
	s.decoded.Decode(event)
	x := s.decoded
	if err := cmp.Or(x.err, x.roleErr, x.streamErr); err != nil {
		return err
	}
	c := change{event: x.event, kind: x.kind, now: s.timeNS, decoded: x}
	switch x.event.Payload.(type) {
	case *eventpb.Event_EndpointCreated, *eventpb.Event_EndpointUpdated, *eventpb.Event_EndpointDeleted, *eventpb.Event_NodeJoined:
	default:
		return fmt.Errorf("%s: %w", x.kind, ErrNeedsLog)
	}
	if err := s.admit(&c); err != nil {
		return err
	}
	if err := s.apply(&c); err != nil {
		return err
	}
	s.countNodeFact(&c)
	return nil
}

// View returns the state with all facts that were applied.
func (d *Draft) View() View { return d.s.View() }

// IsDraft reports whether the View has facts that are not in the log yet.
func (v View) IsDraft() bool { return v.tables().recorded != nil }

// log returns the tables without the facts of a Draft.
func (v View) log() *tables {
	t := v.tables()
	if t.recorded != nil {
		return t.recorded
	}
	return t
}

// refuseInDraft returns ErrNeedsLog if s is a Draft, and nil if s is the state of the log.
func (s *State) refuseInDraft(what string) error {
	if !s.drafting {
		return nil
	}
	return fmt.Errorf("%s: %w", what, ErrNeedsLog)
}

// refuseReuseInDraft returns ErrNeedsLog if the log still gives an address of e to another identity. Other nodes would
// apply that identity's rules to e.
func (s *State) refuseReuseInDraft(e *Endpoint, need *identityNeed) error {
	if !s.drafting {
		return nil
	}
	id, _ := s.identityOf(need)
	for _, a := range e.claimed() {
		old, taken := View{s.recorded}.EndpointAt(a)
		if taken && old.Identity != id {
			return s.refuseInDraft(fmt.Sprintf("address %s, which other nodes know as %s", a, old.Ref))
		}
	}
	return nil
}
