package member

import (
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// NextCorrections returns the event that enables those missing corrections that every node
// and the previous release know; nil if there are none. The caller must be the leader, and set actor and origin.
//
// Nobody can undo the event. So unlike [Vocabularies.Admit], this does not judge a node by its
// version: it waits until each node has reported what it can read.
func (rs *Vocabularies) NextCorrections(view fsm.View) *eventpb.Event {
	missing := view.MissingCorrections()
	e := &eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: missing}}}
	ownID := ownVocabularyID()
	log.CurrentVocabulary().Trim(e)
	upgrade.Trim(view, e)

	rs.mu.Lock()
	defer rs.mu.Unlock()
	trimmed := map[string]bool{ownID: true}
	for n := range recorded.Members(view) {
		isOtherMember := !n.Left && n.ServerID != rs.self && n.ServerID != ""
		if id := rs.reported[n.ServerID]; isOtherMember && !trimmed[id] {
			rs.byID[id].Trim(e) // an unknown vocabulary is nil, and leaves nothing
			trimmed[id] = true
		}
		if e.GetCorrectionsEnabled() == nil {
			return nil
		}
	}
	if len(fsm.CorrectionsIn(e.GetCorrectionsEnabled().GetCorrections())) == 0 {
		return nil
	}
	return e
}
