// Package gctune tunes Go's garbage collector for a process that runs for long. After each collection it sets GOGC
// by the size of the heap, and GOMEMLIMIT by what is left in the process's cgroups (ADR 119). If the environment has
// one of these variables, that setting stays.
package gctune

import (
	"cmp"
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// Policy says how much garbage may accumulate. Sizes are in bytes.
type Policy struct {
	// Percent of the live heap may always be garbage. So may LeastGarbage, up to mostPercent.
	Percent      int
	LeastGarbage int64
	// FirstHeap delays the next collection until the process has this size; 0: no delay.
	FirstHeap int64
	// SoftLimit is the size above which the collector runs as if a cgroup were full; 0: none.
	SoftLimit int64
	// Reserve is memory that the cgroup will soon need outside of the heap.
	Reserve int64
}

const (
	mostPercent = 400
	// codeReserve stays free in a cgroup, so that the kernel need not evict the program's code.
	codeReserve = 32 << 20
	// leastRoom is garbage that is allowed even in a full cgroup, or an eighth of the live heap if that is more. With
	// less, the collector would run all the time.
	leastRoom = 4 << 20

	lookEvery = 4 * time.Second
	// idleBytes is the most that an idle process allocates between two looks.
	idleBytes = 2 << 20
	// idleGarbage is how much unused memory an idle process keeps, or a quarter of the live heap if that is more.
	idleGarbage = 8 << 20
)

// memory describes the memory of the Go runtime.
type memory struct {
	total     int64 // what GOMEMLIMIT counts
	live      int64 // after the last collection
	unused    int64 // garbage, new objects and free pages
	allocated int64 // since the start
}

func readMemory() memory {
	s := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}, {Name: "/gc/heap/allocs:bytes"},
	}
	metrics.Read(s)
	at := func(i int) int64 { return int64(s[i].Value.Uint64()) }
	return memory{total: at(0) - at(1), live: at(2), unused: at(3) + at(4) - at(2), allocated: at(5)}
}

// settings returns the values for GOGC and GOMEMLIMIT. free is what is left in the cgroups.
func (p Policy) settings(m memory, free int64) (percent int, limit int64) {
	percent = max(p.Percent, int(min(mostPercent, 100*p.LeastGarbage/max(m.live, 1)))/10*10)
	limit = cmp.Or(p.SoftLimit, math.MaxInt64)
	if free != unlimited {
		// Others in the cgroup see the same free memory. So this process takes half of it, and then looks again.
		free -= codeReserve + p.Reserve
		limit = min(limit, m.total+min(free, free/2))
	}
	if p.FirstHeap > 0 {
		percent, limit = -1, min(limit, p.FirstHeap)
	}
	return percent, max(limit, m.total-m.unused+max(leastRoom, m.live/8))
}

// tuner is the only one of the process, as the collector is.
var tuner struct {
	sync.Mutex
	following sync.Once
	policy    Policy
	cgroups   cgroups
	percent   int // the last values that were set; each change stops the world
	limit     int64
}

// Set puts a policy in force for the whole process.
func Set(p Policy) {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		p.FirstHeap = 0 // it needs both settings
	}
	tune(func(old *Policy) { *old = p })
	tuner.following.Do(followCollections)
}

// Unreserve ends the Reserve of the policy.
func Unreserve() { tune(func(p *Policy) { p.Reserve = 0 }) }

// followCollections tunes the collector after each collection.
func followCollections() {
	runtime.AddCleanup(new([64]byte), func(struct{}) {
		followCollections()
		tune(func(p *Policy) { p.FirstHeap = 0 })
	}, struct{}{})
}

// tune lets change edit the policy, and then applies it.
func tune(change func(*Policy)) {
	t := &tuner
	t.Lock()
	defer t.Unlock()
	change(&t.policy)
	percent, limit := t.policy.settings(readMemory(), t.cgroups.free())
	if percent != t.percent && os.Getenv("GOGC") == "" {
		t.percent = percent
		debug.SetGCPercent(percent)
	}
	if limit>>20 != t.limit>>20 && os.Getenv("GOMEMLIMIT") == "" {
		t.limit = limit
		debug.SetMemoryLimit(limit)
	}
}

// Run looks at the process between collections, until ctx ends. While it is busy, Run follows changes of its cgroups.
// When it is idle, Run returns unused memory to the kernel, unless the environment has GOGC. The caller must call Set first.
func Run(ctx context.Context) {
	for before := readMemory(); timing.Tick(ctx, lookEvery); {
		now := readMemory()
		switch {
		case now.allocated-before.allocated >= idleBytes:
			tune(func(*Policy) {})
		case now.unused > max(idleGarbage, now.live/4) && os.Getenv("GOGC") == "":
			debug.FreeOSMemory()
		}
		before = now
	}
}
