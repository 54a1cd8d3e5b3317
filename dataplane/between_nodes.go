package dataplane

import (
	"context"
	"sync"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/overlay"
	"github.com/varve-net/varve/dataplane/internal/xfrm"
)

// Overlay describes this node's end of the tunnel.
type Overlay = overlay.Spec

// EnsureOverlay sets up the tunnel, or removes it if there are no ranges. With encryption it stays,
// so that it is ready before another node sends a frame. It returns what
// it has changed. mtu is the largest MTU that containers may have; 0: there is neither a tunnel nor an interface to other
// machines. When it returns, the routes are in place. They are removed with their ranges.
// While Watch runs, it reads the routes only after the kernel has announced a change.
func (d *Dataplane) EnsureOverlay(ctx context.Context, o Overlay) (changed []datapath.Drift, mtu int, err error) {
	return d.tunnel.Ensure(ctx, o)
}

// AttachAtNewAddresses attaches the programs to interfaces that have an address but no programs, if this run or an
// earlier one has set up the tunnel. Call it before other nodes learn that address. Else clients that the host forwards
// there get no hint, and pass for the node.
func (d *Dataplane) AttachAtNewAddresses(ctx context.Context) error {
	return d.uplinks.AttachAtNewAddresses(ctx)
}

// startChallenger starts the part that finds the MAC addresses of routers. stop waits for its end.
func (d *Dataplane) startChallenger(ctx context.Context) (challenger *overlay.Challenger, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	challenger = overlay.NewChallenger(d.node)
	var running sync.WaitGroup
	running.Go(func() { challenger.Run(ctx) })
	return challenger, func() {
		cancel()
		running.Wait()
	}
}

// Routed returns the map that has an address of the node for each routed container.
func (d *Dataplane) Routed() Map[abi.IPCacheLPMKey, abi.Addr] {
	return NewKernelMap[abi.IPCacheLPMKey, abi.Addr]("routed", d.objs.Maps()["routed"])
}

// Seals returns the map that says which packets between nodes may not be in clear text.
func (d *Dataplane) Seals() Map[abi.IPCacheLPMKey, datapath.Seal] {
	return NewKernelMap[abi.IPCacheLPMKey, datapath.Seal]("seals", d.objs.Maps()["seals"])
}

// Blocked returns the map with the addresses of nodes that the tunnel does not reach.
func (d *Dataplane) Blocked() Map[abi.Addr, uint8] {
	return NewKernelMap[abi.Addr, uint8]("blocked", d.objs.Maps()["blocked"])
}

// Encryption says which packets between nodes are encrypted.
type Encryption = xfrm.Config

// Encrypter manages the kernel's IPsec between nodes. Only one caller may use it at a time.
type Encrypter = xfrm.Encrypter

// Encrypter opens the kernel's IPsec. The caller must close it. Its states and policies stay.
func (d *Dataplane) Encrypter(e Encryption) (*Encrypter, error) {
	return xfrm.Open(d.node.Namespace, e)
}
