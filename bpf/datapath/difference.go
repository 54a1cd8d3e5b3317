package datapath

import "fmt"

// DifferenceKind says how a row in the kernel differs from the desired one.
type DifferenceKind uint8

// Kinds of differences.
const (
	Missing DifferenceKind = iota + 1 // desired, but not in the kernel
	Extra                             // in the kernel, but not desired
	Differs                           // in both, with different values
)

// String returns the kind as a word.
func (k DifferenceKind) String() string {
	switch k {
	case Missing:
		return "missing"
	case Extra:
		return "extra"
	case Differs:
		return "differs"
	}
	return fmt.Sprintf("difference %d", uint8(k))
}

// Difference describes one row in the kernel that is not as desired.
type Difference struct {
	Map  string
	Kind DifferenceKind
	Key  string
	Have string // empty if Missing
	Want string // empty if Extra
}

// String returns one line, e.g. "ipcache: 10.0.0.1 differs: has peer 300, want peer 301".
func (d Difference) String() string {
	switch d.Kind {
	case Missing:
		return fmt.Sprintf("%s: %s missing: want %s", d.Map, d.Key, d.Want)
	case Extra:
		return fmt.Sprintf("%s: %s extra: has %s", d.Map, d.Key, d.Have)
	}
	return fmt.Sprintf("%s: %s differs: has %s, want %s", d.Map, d.Key, d.Have, d.Want)
}
