//go:build linux

package networking

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/dataplane/mtu"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/workload"
)

// The code in overlay*.go sets up this node's end of the tunnel and its routes to other nodes, as they follow from the log.

// DefaultMTU is assumed while the MTU of the network between the nodes is not known.
const DefaultMTU = mtu.Ethernet

// OverlayConfig has the settings of a node's tunnel and routes.
type OverlayConfig struct {
	Node                 string
	TunnelPort           int
	IPv4Range, IPv6Range netip.Prefix
	// Native, DirectRoutes and the ranges for native routing are as in the agent's settings.
	Native, DirectRoutes                 bool
	IPv4NativeRouting, IPv6NativeRouting netip.Prefix
	Encrypted, IPVLAN                    bool
	// MTU is that of containers. It is limited to the largest one that fits the network.
	MTU *endpoint.MTU
	// WantMTU is the agent's setting; 0: containers get the largest MTU that fits.
	WantMTU int
	Kernel  interface {
		EnsureOverlay(context.Context, dataplane.Overlay) ([]datapath.Drift, int, error)
		AttachAtNewAddresses(context.Context) error
		Untranslated(by string, ranges []netip.Prefix) error
		Routed() dataplane.Map[abi.IPCacheLPMKey, abi.Addr]
	}
	Logger *slog.Logger
}

var _ interface {
	component.Follower
	component.Repairer
	component.Checker
} = (*Overlay)(nil)

// Overlay is the part. The first round sets the tunnel up.
type Overlay struct {
	cfg    OverlayConfig
	routed *routedMap
	native chan struct{}
	local  *workload.Local

	mu      sync.Mutex
	seen    fsm.View // the View from which want was computed
	want    *wanted
	ensured bool // the kernel has been set up once
	maxMTU  int  // of containers; 0: no interface leads to another machine
	err     error
}

// OpenOverlay keeps the host from translating packets to the other nodes of a view. That must be done before the host's rules
// change. Otherwise each restart would end the connections to endpoints of other nodes.
func OpenOverlay(c OverlayConfig, view fsm.View) (*Overlay, error) {
	want := newWanted(c)
	want.follow(view)
	if err := c.Kernel.Untranslated("nodes", want.Endpoints); err != nil {
		return nil, err
	}
	return &Overlay{
		cfg: c, want: want, routed: newRoutedMap(c.Kernel.Routed()), native: make(chan struct{}), local: workload.NewLocal(c.Node),
	}, nil
}

// Run attaches the programs to each interface that gets an address. Other nodes may know that address already.
func (o *Overlay) Run(ctx context.Context) error {
	changed := make(chan struct{}, 1)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return hostnet.Watch(ctx, datapath.HostPrefix, changed) })
	for {
		select {
		case <-ctx.Done():
			return g.Wait()
		case <-changed:
			o.AttachAtNewAddresses(ctx)
		}
	}
}

// AttachAtNewAddresses calls [dataplane.Dataplane.AttachAtNewAddresses], and logs its error. Repair tries again.
func (o *Overlay) AttachAtNewAddresses(ctx context.Context) {
	if err := o.cfg.Kernel.AttachAtNewAddresses(ctx); err != nil && ctx.Err() == nil {
		o.cfg.Logger.Error("clients that this node forwards at a new interface may count as this node; it is tried again", "error", err)
	}
}

// Native is closed as soon as this node accepts packets of other nodes without the tunnel. That happens only with
// [OverlayConfig.Native].
func (o *Overlay) Native() <-chan struct{} { return o.native }

// Follow updates the tunnel for a new view. The check reports an error, and Repair tries again.
func (o *Overlay) Follow(ctx context.Context, now component.Enforced) {
	view := now.View
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.routed.Follow(view); err != nil {
		o.cfg.Logger.Error("clients that this node forwards to adopted containers may count as this node; it is tried again", "error", err)
	}
	o.seen = view
	differs := o.want.follow(view)
	if !differs && o.err == nil && o.ensured {
		return
	}
	if _, err := o.ensure(ctx); err != nil && ctx.Err() == nil {
		o.cfg.Logger.Error("containers of other nodes cannot be reached; it is tried again", "error", err)
	}
}

// Repair corrects what others have changed, and returns the changes.
func (o *Overlay) Repair(ctx context.Context) ([]datapath.Drift, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	failed := o.err != nil
	found, err := o.ensure(ctx)
	if failed && err == nil {
		found = nil // the last attempt had failed, so this is not drift
	}
	return found, errors.Join(err, o.routed.Follow(o.seen))
}

func (o *Overlay) ensure(ctx context.Context) (found []datapath.Drift, err error) {
	// This must be done before packets can leave without the tunnel.
	if err := o.cfg.Kernel.Untranslated("nodes", o.want.Endpoints); err != nil {
		o.cfg.Logger.Error("the host may translate addresses of packets between nodes", "error", err)
	}
	found, maxMTU, err := o.cfg.Kernel.EnsureOverlay(ctx, o.want.Overlay)
	if err == nil || maxMTU != 0 {
		o.maxMTU = maxMTU
	}
	o.cfg.MTU.SetLimit(o.maxMTU)
	o.cfg.MTU.Set(cmp.Or(o.cfg.WantMTU, o.maxMTU, DefaultMTU))
	o.err = err
	if err != nil {
		return found, err
	}
	if o.want.Native && len(o.want.Addresses) > 0 && !o.takesNative() {
		close(o.native)
	}
	o.ensured = true
	return found, nil
}

// Checks implements [component.Checker].
func (o *Overlay) Checks() []component.Check {
	return []component.Check{{Name: "tunnel", Run: o.check}, {Name: "mtu", Run: o.checkMTU}}
}

// checkMTU returns the MTU of containers, and the settings that do not fit. It never fails, since these are lowered.
func (o *Overlay) checkMTU(context.Context) (string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	message := fmt.Sprintf("containers have MTU %d", o.cfg.MTU.Get())
	if o.maxMTU == 0 {
		return message, nil
	}
	if o.cfg.WantMTU > o.maxMTU {
		message += fmt.Sprintf("; lowered from --mtu %d, which does not fit this node's network", o.cfg.WantMTU)
	}
	var lowered []*fsm.Endpoint
	for _, ep := range o.local.Of(o.seen) {
		if int(ep.MTU) > o.maxMTU {
			lowered = append(lowered, ep)
		}
	}
	if len(lowered) > 0 {
		message += fmt.Sprintf("; the MTU of endpoint %s is lowered from %d to %d", lowered[0].Ref, lowered[0].MTU, o.maxMTU)
	}
	if len(lowered) > 1 {
		message += fmt.Sprintf(", and that of %d more", len(lowered)-1)
	}
	return message, nil
}

// check returns to how many other nodes packets can be sent.
func (o *Overlay) check(context.Context) (string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil {
		return "", fmt.Errorf("containers of other nodes cannot be reached: %w", o.err)
	}
	ranges, direct := o.want.Nodes.Count()
	if len(o.want.Addresses) == 0 && ranges+direct > 0 {
		return "",
			errors.New("containers of other nodes cannot be reached: this node's address in `varve cluster status` is on none of its interfaces, " +
				"or another node has it; give --node-ip, or remove that node")
	}
	if err := o.routed.Err(); err != nil {
		return "", fmt.Errorf("clients that this node forwards to adopted containers may count as this node: %w", err)
	}
	if ranges > 0 && o.cfg.IPVLAN {
		return "", fmt.Errorf("%d ranges of other nodes can be reached only through the tunnel, "+
			"which containers with IPVLAN cannot use: start those nodes with --routing-mode native", ranges)
	}
	var ways []string
	if direct > 0 {
		ways = append(ways, fmt.Sprintf("routes to %d other nodes, or VXLAN to those on other network segments", direct))
	}
	if ranges > 0 {
		ways = append(ways, fmt.Sprintf("VXLAN to %d ranges of other nodes", ranges))
	}
	if o.want.Native && !o.cfg.DirectRoutes {
		ways = append(ways, "the network routes packets to native nodes")
	}
	if len(ways) == 0 {
		return "no other node has containers", nil
	}
	return fmt.Sprintf("%s, MTU %d", strings.Join(ways, "; "), o.maxMTU), nil
}

// takesNative returns whether this node accepts packets of other nodes without the tunnel.
func (o *Overlay) takesNative() bool {
	select {
	case <-o.native:
		return true
	default:
		return false
	}
}
