package bpf

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf/abi"
)

// AttachOverlay attaches the programs for the tunnel between nodes to its device, in the
// caller's network namespace, like Attach. It tells all programs which device that is. It
// can be repeated.
func (o *Objects) AttachOverlay(device abi.Overlay) error {
	ifindex := int(device.Ifindex)
	for _, h := range []struct {
		hook
		prog *ebpf.Program
	}{{hookFromOverlay, o.FromOverlay}, {hookToOverlay, o.ToOverlay}} {
		if err := o.attach(ifindex, h.hook, h.prog); err != nil {
			return fmt.Errorf("interface %d: %s: %w", ifindex, h.attach, err)
		}
	}
	return o.SetOverlay(device)
}

// SetOverlay tells the programs which device leads to other nodes; the zero Overlay: none.
func (o *Objects) SetOverlay(device abi.Overlay) error {
	if err := o.Overlay.Put(uint32(0), &device); err != nil {
		return fmt.Errorf("map overlay: %w", err)
	}
	return nil
}

// GetOverlay returns the value from SetOverlay, also that of an earlier process.
func (o *Objects) GetOverlay() (device abi.Overlay, err error) {
	if err := o.Overlay.Lookup(uint32(0), &device); err != nil {
		return device, fmt.Errorf("map overlay: %w", err)
	}
	return device, nil
}

// SetTunnelSource sets the source address of the tunnel's IPv6 packets; zero: the route chooses it.
func (o *Objects) SetTunnelSource(ipv6 abi.Addr) error {
	if err := o.others["tunnel_source"].Put(uint32(0), &ipv6); err != nil {
		return fmt.Errorf("map tunnel_source: %w", err)
	}
	return nil
}

// SetTunnelMTU sets the length of the longest IP packet that passes the tunnel without fragments. The programs clamp
// TCP's MSS to it.
func (o *Objects) SetTunnelMTU(mtu int) error {
	if err := o.others["tunnel_mtu"].Put(uint32(0), uint32(max(mtu, 0))); err != nil {
		return fmt.Errorf("map tunnel_mtu: %w", err)
	}
	return nil
}

// SetFraming tells the programs what they may do without the host's network stack.
func (o *Objects) SetFraming(f abi.Framing) error {
	if err := o.others["framing"].Put(uint32(0), &f); err != nil {
		return fmt.Errorf("map framing: %w", err)
	}
	return nil
}

// SetKeptOpen tells the programs which ports no policy for nodes can close.
func (o *Objects) SetKeptOpen(k abi.KeptOpen) error {
	if err := o.others["kept_open"].Put(uint32(0), &k); err != nil {
		return fmt.Errorf("map kept_open: %w", err)
	}
	return nil
}

// SetHostFirewall writes the only element of the map host_firewall.
func (o *Objects) SetHostFirewall(f abi.HostFirewall) error {
	if err := o.others["host_firewall"].Put(uint32(0), &f); err != nil {
		return fmt.Errorf("map host_firewall: %w", err)
	}
	return nil
}

// OverlayAttached reports, from the pins, whether both programs are attached to a device.
func (o *Objects) OverlayAttached(ifindex int) (bool, error) {
	for _, h := range []hook{hookFromOverlay, hookToOverlay} {
		held, err := openPin(o.linkPin(ifindex, h))
		if err != nil {
			return false, nil //nolint:nilerr // attaching again repairs it in any case
		}
		live, err := held.live(ifindex, h)
		if err := errors.Join(err, held.Close()); err != nil || !live {
			return false, err
		}
	}
	return true, nil
}
