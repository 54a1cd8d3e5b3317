package membership

import (
	"slices"
	"sync"
)

// Followers has the programs that copy the whole log with another release than this node's. Its zero value is empty.
type Followers struct {
	mu    sync.Mutex
	names []string
}

// Add counts a follower until the caller calls remove.
func (f *Followers) Add(name string) (remove func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.names = append(f.names, name)
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		i := slices.Index(f.names, name)
		f.names = slices.Delete(f.names, i, i+1)
	}
}

// Names returns them sorted.
func (f *Followers) Names() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(f.names)))
}
