package endpoint

import (
	"sync"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/projections"
)

// Bindings maps this node's endpoints to their interface numbers. The numbers change with
// each boot, so they are not in the log. It is safe for concurrent use.
type Bindings struct {
	local *workload.Local

	mu      sync.Mutex
	ifindex map[string]int // key: name of the host side
}

// NewBindings returns empty Bindings. Manager.Adopt then finds the existing interfaces.
func NewBindings(node string) *Bindings {
	return &Bindings{local: workload.NewLocal(node), ifindex: map[string]int{}}
}

// Of returns the interface number of each endpoint of the node that has one, by endpoint
// id, and also that of the node itself.
func (b *Bindings) Of(view fsm.View) map[uint32]int {
	local := b.local.Of(view)
	b.mu.Lock()
	defer b.mu.Unlock()
	out := make(map[uint32]int, len(local)+1)
	out[projections.HostID] = datapath.HostIndex
	for _, ep := range local {
		if ifindex, ok := b.ifindex[ep.HostInterface]; ok {
			out[ep.ID] = ifindex
		}
	}
	return out
}

// get returns the number of an interface; 0: it does not exist.
func (b *Bindings) get(host string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ifindex[host]
}

// set reports whether the number has changed.
func (b *Bindings) set(host string, ifindex int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	old := b.ifindex[host]
	b.ifindex[host] = ifindex
	return old != ifindex
}

func (b *Bindings) remove(host string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.ifindex, host)
}
