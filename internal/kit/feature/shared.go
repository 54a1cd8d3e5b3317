package feature

import (
	"fmt"
	"slices"
)

// Shared has the values that the wiring and earlier features pass to later ones. The zero value is empty. Nothing may be
// provided once the agent or the server runs.
type Shared struct{ values []any }

// Clone returns a copy, to which values can be added without changing s. The copy of nil is empty.
func (s *Shared) Clone() *Shared {
	if s == nil {
		return new(Shared)
	}
	return &Shared{values: slices.Clone(s.values)}
}

// Provide adds values. A nil pointer counts as a value.
func (s *Shared) Provide(values ...any) { s.values = append(s.values, values...) }

// Find returns the first value that is a T, or the zero value and false.
func (s *Shared) Find[T any]() (T, bool) {
	for _, v := range s.values {
		if found, ok := v.(T); ok {
			return found, true
		}
	}
	var none T
	return none, false
}

// Use is Find for a value that is always provided. It panics if the list of features has a wrong order.
func (s *Shared) Use[T any]() T {
	found, ok := s.Find[T]()
	if !ok {
		panic(fmt.Sprintf("no earlier feature has provided a value for %T; see the order in package features", new(T)))
	}
	return found
}
