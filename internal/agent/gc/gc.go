// Package gc has an agent's policies for Go's garbage collector.
package gc

import (
	"context"

	"github.com/varve-net/varve/internal/x/gctune"
)

var (
	// Nearly everything that a start allocates is needed later, so collections mostly take time. But in a large cluster
	// the start sets the peak. The reserve is for the BPF maps of default size, which the kernel charges to the agent's cgroup.
	starting = gctune.Policy{Percent: 20, LeastGarbage: 80 << 20, FirstHeap: 96 << 20, Reserve: 96 << 20}
	// Connecting a container makes some 3 MiB of garbage. With less than 64 MiB, every tenth container had to wait for
	// a collection. In a large cluster the state takes hundreds of MiB, so the percentage is low.
	running = gctune.Policy{Percent: 20, LeastGarbage: 64 << 20}
)

// Start delays the collector while an agent starts. It returns the task that tunes it afterwards.
func Start() func(context.Context) {
	gctune.Set(starting)
	return func(ctx context.Context) {
		gctune.Set(running)
		gctune.Run(ctx)
	}
}

// MapsLoaded says that the BPF maps exist, so that the collector need not leave room for them.
func MapsLoaded() { gctune.Unreserve() }
