package endpoint

import "errors"

// Kinds of errors of a Manager, for errors.Is. The text of an error says what is wrong and
// what to do.
var (
	// ErrInvalid: the Spec or the change is invalid. The text names the field.
	ErrInvalid = errors.New("invalid")
	// ErrExists: another endpoint has the name or the address.
	ErrExists = errors.New("exists")
	// ErrNotFound: the endpoint does not exist.
	ErrNotFound = errors.New("not found")
	// ErrNoAddress: every address in the node's ranges is in use.
	ErrNoAddress = errors.New("no address is free")
	// ErrRefused: the machine or the state does not allow it.
	ErrRefused = errors.New("refused")
	// ErrOtherBridge: the container is not behind the bridge Config.AdoptBehind, so it stays
	// as it is.
	ErrOtherBridge = errors.New("behind another bridge")
	// ErrIncomplete: only a part was done, in the log or on the machine. The same call
	// again completes it.
	ErrIncomplete = errors.New("incomplete")
)

// kindError adds one of these kinds to an error, but keeps its text.
type kindError struct {
	error
	kind error
}

func (e kindError) Unwrap() []error { return []error{e.error, e.kind} }

func withKind(kind, err error) error { return kindError{err, kind} }
