package dataplane

import (
	"errors"
)

var (
	// ErrPinsBusy: another agent uses this directory of pins. Two agents would each delete
	// the rows and interfaces of the other.
	ErrPinsBusy = errors.New("another agent uses these BPF pins")
	// ErrPinsForeign: the pins, and the containers that use them, belong to the log of
	// another state directory.
	ErrPinsForeign = errors.New("BPF pins belong to another log")
	// ErrEventsBusy: the ring buffer allows only one reader, and another one is reading.
	ErrEventsBusy = errors.New("another reader is reading the events")
)
