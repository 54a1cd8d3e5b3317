package datapath

import (
	"errors"
	"fmt"
)

// ErrMapFull says that a map has no room for the rows. Nothing that refers to them was changed, so the old policy
// still applies completely. The error is always inside a *FullError.
var ErrMapFull = errors.New("map is full")

// FullError says which map is too small, and by how much.
type FullError struct {
	Map        string
	MaxEntries int
	// Need is the number of rows that the map must hold at the same time. During a change,
	// these are the old and the new rows.
	Need int
	// Unfit is the number of rows for which there was no room.
	Unfit int
}

func (e *FullError) Error() string {
	return fmt.Sprintf("map %s: no room for %d rows: the change needs %d at the same time, the map holds %d; increase its size with %s",
		e.Map, e.Unfit, e.Need, e.MaxEntries, SizeFlag(e.Map))
}

// Unwrap returns ErrMapFull.
func (e *FullError) Unwrap() error { return ErrMapFull }

// SizeFlag returns the agent's setting for the size of a map.
func SizeFlag(name string) string {
	switch name {
	case "policy":
		return "bpf-policy-map-max"
	case "ct4", "ct6":
		return "bpf-ct-max"
	case "fragments":
		return "bpf-fragments-map-max"
	}
	return "bpf-map-max " + name + "=ENTRIES"
}
