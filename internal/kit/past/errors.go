package past

import "errors"

// Errors of a question about a past state.
var (
	// ErrQuestion: the question makes no sense at any revision.
	ErrQuery = errors.New("question")
	// ErrAbsent: a party does not exist at the revision of the question.
	ErrAbsent = errors.New("does not exist")
	// ErrNoRow: no row of the map has the key.
	ErrNoRow = errors.New("no such row")
)
