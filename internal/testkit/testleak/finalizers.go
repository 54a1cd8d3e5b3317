package testleak

import (
	"runtime"
	"sync"
	"time"
)

// stopFinalizers keeps the garbage collector from closing the forgotten descriptors of this process, for good. The
// collector still frees other memory.
//
// The runtime has one goroutine for finalizers, which close files and sockets. It has one for each four processors
// for cleanups, which close BPF objects and pidfds (runtime/mcleanup.go). Each gets a function that never returns.
var stopFinalizers = sync.OnceFunc(func() {
	occupy(1, func(block func(*garbage)) { runtime.SetFinalizer(new(garbage), block) })
	occupy(max(runtime.GOMAXPROCS(0)/4, 1), func(block func(*garbage)) { runtime.AddCleanup(new(garbage), block, nil) })
})

// garbage is too large to share its allocation with an object that lives on.
type garbage [64]byte

// occupy calls schedule until this many goroutines run its argument.
func occupy(goroutines int, schedule func(block func(*garbage))) {
	blocked := make(chan struct{})
	//testwait:other each round blocks one more goroutine of the runtime
	for goroutines > 0 {
		schedule(func(*garbage) {
			blocked <- struct{}{}
			select {}
		})
		runtime.GC()
		select {
		case <-blocked:
			goroutines--
		case <-time.After(10 * time.Millisecond): // it may be in the batch of a goroutine that is blocked already
		}
	}
}
