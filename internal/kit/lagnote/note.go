// Package lagnote is the record of nodes that enforce an older revision (ADR 175). Only the leader writes these notes:
//
//	varve/lag/NODE/behind    the node has not confirmed a revision in time
//	varve/lag/NODE/current   it has caught up, or has left
//
// So the names of the streams say which nodes lag now.
package lagnote

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Streams is above the streams of all these notes, without "note/".
const Streams = "varve/lag"

// Patience is how long a node may take to confirm a revision. It reports at least every 2 s.
const Patience = 5 * time.Second

const behind, current = "behind", "current"

// IsReserved reports whether only agents may write to a stream of notes.
func IsReserved(stream string) bool { return strings.HasPrefix(stream+"/", Streams+"/") }

// Note says that a node lags, or has lagged.
type Note struct {
	Node      string `json:"-"`
	IsCurrent bool   `json:"-"`
	// Confirmed is the last revision that the node had confirmed when it began to lag.
	Confirmed log.Revision `json:"confirmed"`
}

// Event returns the note. It lacks actor, origin and request id.
func (n Note) Event() *eventpb.Event {
	stream := Streams + "/" + n.Node + "/" + behind
	if n.IsCurrent {
		stream = Streams + "/" + n.Node + "/" + current
	}
	text, _ := json.Marshal(n) // a number cannot fail
	return &eventpb.Event{Stream: "note/" + stream, Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: string(text)}}}
}

func split(stream string) (node, state string, ok bool) {
	rest, ok := strings.CutPrefix(stream, Streams+"/")
	node, state, _ = strings.Cut(rest, "/")
	return node, state, ok && (state == behind || state == current)
}

// Read returns false for any other event. An older agent lets users write to the streams, but never with the role of a node.
func Read(e *eventpb.Event) (n Note, ok bool) {
	node, state, ok := split(e.GetNote().GetStream())
	if !ok || e.GetActor().GetRole() != eventpb.Role_ROLE_NODE || json.Unmarshal([]byte(e.GetNote().Json), &n) != nil {
		return n, false
	}
	n.Node, n.IsCurrent = node, state == current
	return n, true
}

// Sentence says in one line what a note means. It returns "" for any other event.
func Sentence(e *eventpb.Event) string {
	n, ok := Read(e)
	switch {
	case !ok:
		return ""
	case n.IsCurrent:
		return fmt.Sprintf("node %s no longer lags behind; it had stayed at revision %d", n.Node, n.Confirmed)
	}
	return fmt.Sprintf("node %s lags behind: it has confirmed only revision %d", n.Node, n.Confirmed)
}

// Behind returns the nodes that lag in a state, with the revisions of their notes.
func Behind(view fsm.View) map[string]log.Revision {
	all := map[string]log.Revision{}
	for n := range view.NotesBelow(Streams + "/") { // "behind" comes before "current"
		switch node, state, _ := split(n.Stream); {
		case state == behind:
			all[node] = n.Revision
		case state == current && n.Revision > all[node]:
			delete(all, node)
		}
	}
	return all
}
