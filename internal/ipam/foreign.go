//go:build linux

package ipam

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/timing"
)

// compareEvery is how often the addresses of endpoints are compared with those of other networks.
const compareEvery = 30 * time.Second

// Foreign is the part that finds the addresses of containers which other networks have connected (ADR 143).
// It is safe for concurrent use.
type Foreign struct {
	Node string
	View func() fsm.View
	// Local returns the endpoints of this node.
	Local func() []*fsm.Endpoint
	// Pods is nil without an orchestrator.
	Pods orchestrator.PodLocator
	// Namespaces is the folder with the network namespaces of pods, if the runtime has used another network until now.
	Namespaces string
	Logger     *slog.Logger

	starting startingPods
	mu       sync.Mutex      // for remote and routed
	routed   *workload.Local // adopted endpoints of other nodes
	remote   remotePods
	conflict atomic.Pointer[error]
}

// Addresses returns the addresses that the new endpoint ref must not get. netns is the file of its network namespace.
func (f *Foreign) Addresses(ctx context.Context, ref fsm.EndpointRef, netns string) (map[netip.Addr]string, error) {
	if err := f.starting.await(ctx, f.Namespaces, netns); err != nil {
		return nil, err
	}
	return f.holders(ctx, ref)
}

// holders returns who has each address. The endpoint ref is about to be made.
func (f *Foreign) holders(ctx context.Context, ref fsm.EndpointRef) (map[netip.Addr]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	view := f.View()
	if f.Pods != nil {
		if err := f.remote.update(ctx, f.Pods, view, ref, time.Now()); err != nil {
			return nil, fmt.Errorf("cannot ask the orchestrator which addresses the pods of another network have: %w", err)
		}
	}
	holders := f.remote.holders(f.Node)
	if f.routed == nil {
		f.routed = workload.NewSelection(func(e *fsm.Endpoint) bool {
			isElsewhere := e.Node != f.Node && e.Cluster() == ""
			return e.Adopted && e.Routed && isElsewhere
		})
	}
	for _, e := range f.routed.Of(view) {
		holders[e.IPv4] = "endpoint " + e.Ref.String()
		holders[e.IPv6] = "endpoint " + e.Ref.String()
	}
	delete(holders, netip.Addr{})
	peers, err := hostnet.PeerAddresses(ctx, datapath.HostPrefix)
	for a, link := range peers {
		peers[a] = "the container behind " + link
	}
	maps.Copy(holders, peers)
	return holders, err
}

// Run looks for addresses that another network has given away later, until ctx ends.
func (f *Foreign) Run(ctx context.Context) error {
	for range timing.Every(ctx, compareEvery) {
		if err := f.compare(ctx); err != nil && ctx.Err() == nil {
			f.Logger.Warn("cannot compare the addresses of endpoints with those of other networks; it is tried again", "error", err)
		}
	}
	return nil
}

func (f *Foreign) compare(ctx context.Context) error {
	own := map[netip.Addr]fsm.EndpointRef{}
	for _, e := range f.Local() {
		if !e.Adopted {
			own[e.IPv4] = e.Ref
			own[e.IPv6] = e.Ref
		}
	}
	if len(own) == 0 {
		f.conflict.Store(nil)
		return nil
	}
	holders, err := f.holders(ctx, fsm.EndpointRef{})
	if err != nil {
		return err
	}
	for a, ref := range own {
		if holder, ok := holders[a]; ok {
			conflict := fmt.Errorf("endpoint %s and %s both have %s; "+
				"stop the other network from giving out addresses of this node, and restart one of them", ref, holder, a)
			f.conflict.Store(&conflict)
			return nil
		}
	}
	f.conflict.Store(nil)
	return nil
}

// Err returns an error if an endpoint has the same address as a container of another network.
func (f *Foreign) Err() error {
	if err := f.conflict.Load(); err != nil {
		return *err
	}
	return nil
}
