package epoch

import "github.com/varve-net/varve/fsm"

// Streams of the notes with which the follower of an orchestrator frames its first list of policies in a log, or in an
// epoch. A release writes neither.
const (
	NoteListing = "kubernetes/listing"
	NoteListed  = "kubernetes/listed"
)

// NoteRanges returns the stream of the notes that tell a node that the orchestrator has given it other ranges.
func NoteRanges(node string) string { return "kubernetes/ranges/" + node }

// NoteNode returns the stream of the notes that tell a node to ask the orchestrator about itself again.
func NoteNode(node string) string { return "kubernetes/node/" + node }

// PoliciesListed reports whether the log has had all policies of the orchestrator since its epoch began. Until then, a
// workload could start without a policy that is older than it.
func PoliciesListed(view fsm.View) bool {
	begun := max(view.StreamRevision("note/"+NoteListing), view.Recovery().Revision)
	return view.Epoch() > 0 && view.StreamRevision("note/"+NoteListed) >= begun
}
