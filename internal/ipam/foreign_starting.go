//go:build linux

package ipam

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// connectTime is how long another network may take to connect a pod.
	connectTime = time.Minute
	// lookEvery is how often a pod is looked at meanwhile.
	lookEvery = 100 * time.Millisecond
)

// startingPods waits for the pods that another network is still connecting. A runtime makes a pod's network namespace
// before it calls a plugin. When its first call reaches varve, it has read varve's configuration. So only the
// namespaces that exist by then can still get an address from the other network.
type startingPods struct {
	mu     sync.Mutex
	listed bool
	names  []string // of namespaces that have no address, and for which the runtime has not called varve
}

// await returns when all these namespaces in dir have an address, have come to varve or have gone. The runtime has
// just called varve for the namespace own. If dir is empty, await returns at once.
func (s *startingPods) await(ctx context.Context, dir, own string) error {
	if dir == "" {
		return nil
	}
	for {
		names, err := s.remaining(ctx, dir, filepath.Base(own))
		if err != nil || len(names) == 0 {
			return err
		}
		if !timing.Sleep(ctx, lookEvery) {
			return fmt.Errorf("another network may still be connecting the network namespaces %v: %w", names, ctx.Err())
		}
	}
}

func (s *startingPods) remaining(ctx context.Context, dir, own string) ([]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.listed {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, e := range entries {
			s.names = append(s.names, e.Name())
		}
		s.listed = true
	}
	s.names = slices.DeleteFunc(s.names, func(name string) bool { return name == own || !isStarting(ctx, filepath.Join(dir, name)) })
	return slices.Clone(s.names), nil
}

func isStarting(ctx context.Context, file string) bool {
	info, err := os.Stat(file) // after an error, it is gone
	if err != nil || time.Since(info.ModTime()).Abs() >= connectTime {
		return false
	}
	has, _ := hostnet.HasAddress(ctx, file) // after an error the namespace is not mounted yet, or is about to go
	return !has
}
