//go:build linux

package proxy

import (
	"context"
	"sync"

	"github.com/varve-net/varve/internal/x/gctune"
)

// Nearly all memory is used for names. They live long and have many pointers, so collections are costly while
// containers ask for new names. LeastGarbage is half of what the chart requests.
var gcPolicy = gctune.Policy{Percent: 100, LeastGarbage: 32 << 20, SoftLimit: 512 << 20}

// tuneGC tunes the garbage collector until the caller calls stop.
func tuneGC(ctx context.Context) (stop func()) {
	gctune.Set(gcPolicy)
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { gctune.Run(ctx) })
	return func() { cancel(); running.Wait() }
}
