// Package trialnote is the record of policies that are tried on a namespace (ADR 176). A trial is one atomic group of notes in
// the stream varve/trial/NAMESPACE, one for each policy. The newest group counts.
package trialnote

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// Prefix begins the streams of these notes, without "note/".
const Prefix = "varve/trial/"

// Note has one policy of a trial. One without a policy ends the trial.
type Note struct {
	Namespace string `json:"-"`
	// Policy is its reference, and Source the file from which it came.
	Policy   string `json:"policy,omitempty"`
	Source   string `json:"source,omitempty"`
	Manifest string `json:"manifest,omitempty"`
	// Of is the number of policies in the trial.
	Of int `json:"of"`
}

// Event returns the note. It lacks actor, origin and request id.
func (n Note) Event() *eventpb.Event {
	text, _ := json.Marshal(n) // strings and numbers cannot fail
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: Prefix + n.Namespace, Json: string(text)}}}
}

// Read returns false for any other event.
func Read(e *eventpb.Event) (n Note, ok bool) {
	n.Namespace, ok = strings.CutPrefix(e.GetNote().GetStream(), Prefix)
	return n, ok && json.Unmarshal([]byte(e.GetNote().Json), &n) == nil
}

// Sentence says in one line what a note means. It returns "" for any other event.
func Sentence(e *eventpb.Event) string {
	n, ok := Read(e)
	switch {
	case !ok:
		return ""
	case n.Of <= 0:
		return "ends the trial of policies in namespace " + n.Namespace
	}
	return fmt.Sprintf("tries policy %s, without enforcing it", n.Policy)
}
