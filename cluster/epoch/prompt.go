package epoch

import "github.com/varve-net/varve/log"

// Prompt is what a node tells its callers while it waits for `varve log confirm-backup`.
type Prompt struct {
	Why error
	// Head is the last revision of the node's log. With 0, the node has no state, and counts as unavailable.
	Head log.Revision
	// Later is the last revision of another node's longer log, which an operator may confirm instead; 0: there is none.
	Later log.Revision
	// Known is the newest revision that has existed. With 0, nobody can confirm.
	Known log.Revision
}

// Confirmation says who has confirmed that the log continues after a revision.
type Confirmation struct {
	By       string
	Revision log.Revision
}
