package overlay

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/uplink"
	"github.com/varve-net/varve/dataplane/internal/xfrm"
)

// isOverlay reports whether a device has the settings that makeOverlay would use, except
// for the MTU.
func (t *Tunnel) isOverlay(l netlink.Link, o Spec) bool {
	v, ok := l.(*netlink.Vxlan)
	listensAsWanted := ok && v.FlowBased && v.Port == int(o.Port)
	return listensAsWanted && bytes.Equal(v.HardwareAddr, abi.OverlayMAC[:]) && t.node.Owner.MadeOverlay(l)
}

// explainPort adds to an error of the device who has the tunnel's port; see [explainPortConflict].
func (t *Tunnel) explainPort(err error, o Spec) error {
	return explainPortConflict(err, t.node.Handle, datapath.OverlayDevice, int(o.Port))
}

// The source ports of the tunnel, as in frame_ports of bpf/include/tunnel/frame.h. Azure drops UDP from the next port.
const (
	firstSourcePort = 49152
	lastSourcePort  = 65329
)

func (t *Tunnel) makeOverlay(o Spec, mtu int) (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU, attrs.HardwareAddr, attrs.Group = datapath.OverlayDevice, mtu, abi.OverlayMAC[:], t.node.Owner.Group
	device := &netlink.Vxlan{LinkAttrs: attrs, FlowBased: true, Port: int(o.Port), PortLow: firstSourcePort, PortHigh: lastSourcePort}
	err := t.node.Handle.LinkAdd(device)
	if err != nil {
		return nil, fmt.Errorf("interface %s: create: %w", datapath.OverlayDevice, t.explainPort(err, o))
	}
	return t.node.NewLink(datapath.OverlayDevice)
}

// configureOverlay applies the settings that a device cannot get at its creation. An earlier agent may have died
// before it did so, or may have run without IPv6.
func (t *Tunnel) configureOverlay(l netlink.Link, o Spec) error {
	if l.Attrs().RawFlags&unix.IFF_NOARP == 0 {
		if err := t.node.Handle.LinkSetARPOff(l); err != nil {
			return fmt.Errorf("interface %s: no ARP: %w", datapath.OverlayDevice, err)
		}
	}
	return t.node.SetSysctls(t.overlaySysctls(o))
}

// overlaySysctls returns the settings of the device. The programs check that each node uses
// only its own addresses. If the host checks source addresses as well, it must accept that
// another node's own address has a route through another interface.
func (t *Tunnel) overlaySysctls(o Spec) (out []netspace.Sysctl) {
	if o.Gateway4.IsValid() {
		dir := "ipv4/conf/" + datapath.OverlayDevice + "/"
		out = append(out, netspace.Want(dir+"rp_filter", "2"), netspace.Want(dir+"forwarding", "1"),
			netspace.Want(dir+"accept_redirects", "0"), netspace.Want(dir+"send_redirects", "0"))
	}
	return append(out, t.node.IPv6Sysctls(datapath.OverlayDevice, o.Gateway6.IsValid(), true)...)
}

// addressOverlay adds an address of this node to the device. Without an address, rp_filter
// drops packets that other nodes send from their own addresses, because these have a route
// through another interface.
func (t *Tunnel) addressOverlay(l netlink.Link, gateway netip.Addr) error {
	if !gateway.IsValid() {
		return nil
	}
	// The kernel would announce a replaced address at each check, and wake all who watch the host's network.
	err := t.node.AddAddress(l, &netlink.Addr{IPNet: netlink.NewIPNet(gateway.AsSlice()), Scope: unix.RT_SCOPE_LINK})
	if err != nil {
		return fmt.Errorf("interface %s: address %s: %w", datapath.OverlayDevice, gateway, err)
	}
	return nil
}

// framing returns what the programs may do without the host's network stack.
func (o *Spec) framing() (f abi.Framing) {
	if o.Encrypted {
		f.Encrypted = xfrm.Reqid
	}
	if i := slices.IndexFunc(o.Addresses, netip.Addr.Is4); i >= 0 {
		f.IPv4 = o.Addresses[i].As4()
	}
	return f
}

// attachOverlay attaches the programs and returns what it had to repair.
func (t *Tunnel) attachOverlay(l netlink.Link, o Spec) (what string, err error) {
	want := abi.Overlay{Ifindex: uint32(l.Attrs().Index), EnableIPv4: slices.ContainsFunc(o.Addresses, netip.Addr.Is4)}
	binary.BigEndian.PutUint16(want.PortBE[:], o.Port)
	if o.AcceptNative || o.Native {
		want.Native |= abi.NativeTakes
	}
	if o.Native {
		want.Native |= abi.NativeSends
	}
	have, err := t.node.Objs.GetOverlay()
	if err == nil {
		_, ipv6 := uplink.SourceOf(o.Addresses)
		err = errors.Join(t.node.Objs.SetFraming(o.framing()), t.node.Objs.SetTunnelSource(ipv6))
	}
	if err != nil {
		return "", err
	}
	t.node.Pins.Lock()
	defer t.node.Pins.Unlock()
	err = t.node.Do(func() error {
		attached, err := t.node.Objs.OverlayAttached(int(want.Ifindex))
		upToDate := attached && have == want && t.attached
		if err != nil || upToDate {
			return err
		}
		what = "had no programs"
		if attached {
			what = "had other programs"
		}
		return t.node.Replace(func() error { return t.node.Objs.AttachOverlay(want) })
	})
	if err != nil || what == "" {
		return "", err
	}
	t.attached = true
	if have != want {
		t.node.Objs.BumpAllGenerations()
	}
	return what, t.node.NotePins()
}
