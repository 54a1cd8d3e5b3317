package process

import (
	"os"
	"runtime/debug"
)

// Nearly all memory is used for names. They live long and have many pointers, so garbage collection was a
// fifth of the proxy's work while containers asked for new names. So the proxy collects garbage less often
// than by default, up to softMemory.
const (
	gcPercent  = 400
	softMemory = 512 << 20 // bytes
)

// tuneGC sets gcPercent and softMemory, unless GOGC or GOMEMLIMIT is set.
func tuneGC() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(softMemory)
	}
}
