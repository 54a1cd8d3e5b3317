package xfrm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// RedirectClearsState reports whether the kernel clears a packet's IPsec state when a program moves the packet into a
// container. A kernel that does not clear it drops the packet there (CVE-2025-37959).
//
// The kernel does that in skb_scrub_packet, which also marks the packet as one for this host. That is easier to see,
// and needs no IPsec.
func RedirectClearsState(node *kernel.Node) bool {
	kind, err := redirectedPacketType(node.Namespace, attachAnyhow)
	if err != nil {
		node.Log.Warn("encrypted packets take a slower way, because the kernel could not be tested", "error", err)
	}
	return err == nil && kind == unix.PACKET_HOST
}

// redirectedPacketType sends a frame with somebody else's MAC address through a veth pair between two new namespaces.
// It returns the type with which the frame arrives: at the other end, or, if attach is not nil, after
// bpf_redirect_peer has sent it back.
func redirectedPacketType(home *netspace.Namespace, attach attachFunc) (kind uint8, err error) {
	const outer = 1000 // the number of the first interface; the kernel may have made others
	// The frame has the EtherType for local experiments.
	frame := append([]byte{2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 0x88, 0xb5}, make([]byte, 46)...)
	protocolBE := binary.NativeEndian.Uint16(frame[12:])
	var closers []func() error
	defer func() {
		for _, c := range closers {
			err = errors.Join(err, c())
		}
	}()
	// enter moves the thread to a new network namespace, and opens a socket there. Call it inside home.Do, which
	// moves the thread back when it returns.
	enter := func() (ns *netspace.Namespace, socket int, err error) {
		ns, err = netspace.Unshare()
		if err != nil {
			return nil, 0, fmt.Errorf("new network namespace: %w", err)
		}
		closers = append(closers, ns.Close)
		socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, int(protocolBE))
		if err != nil {
			return nil, 0, fmt.Errorf("packet socket: %w", err)
		}
		closers = append(closers, func() error { return unix.Close(socket) })
		return ns, socket, unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 20_000})
	}
	err = home.Do(func() error {
		container, sender, err := enter()
		if err != nil {
			return err
		}
		host, receiver, err := enter()
		if err != nil {
			return err
		}
		veth := netlink.NewVeth(netlink.NewLinkAttrs())
		veth.Name, veth.Index, veth.PeerName, veth.PeerNamespace = "outer", outer, "inner", netlink.NsFd(container.File.Fd())
		if err := host.Handle.LinkAdd(veth); err != nil {
			return fmt.Errorf("veth pair: %w", err)
		}
		peer, err := container.Handle.LinkByName(veth.PeerName)
		if err != nil {
			return err
		}
		if err := errors.Join(host.Handle.LinkSetUp(veth), container.Handle.LinkSetUp(peer)); err != nil {
			return err
		}
		if attach != nil {
			program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, License: "GPL", Instructions: asm.Instructions{
				asm.Mov.Imm(asm.R1, outer), asm.Mov.Imm(asm.R2, 0), asm.FnRedirectPeer.Call(), asm.Return(),
			}})
			if err != nil {
				return err
			}
			defer program.Close()
			detach, err := attach(host, outer, program)
			if err != nil {
				return err
			}
			closers, receiver = append(closers, detach), sender
		}
		// A new interface drops frames until the kernel has noticed its carrier.
		for end := time.Now().Add(30 * time.Second); time.Now().Before(end); {
			_ = unix.Sendto(sender, frame, 0, &unix.SockaddrLinklayer{Ifindex: peer.Attrs().Index, Protocol: protocolBE}) // repeated
			if _, from, err := unix.Recvfrom(receiver, make([]byte, len(frame)), 0); err == nil {
				kind = from.(*unix.SockaddrLinklayer).Pkttype
				return nil
			}
		}
		return errors.New("no frame passes a veth pair")
	})
	return kind, err
}

// attachFunc attaches a program to the ingress of an interface in ns, which must be the thread's namespace.
type attachFunc func(ns *netspace.Namespace, ifindex int, program *ebpf.Program) (detach func() error, err error)

func attachAnyhow(ns *netspace.Namespace, ifindex int, program *ebpf.Program) (func() error, error) {
	if l, err := link.AttachTCX(link.TCXOptions{Interface: ifindex, Program: program, Attach: ebpf.AttachTCXIngress}); err == nil {
		return l.Close, nil
	}
	return attachAsFilter(ns, ifindex, program)
}

func attachAsFilter(ns *netspace.Namespace, ifindex int, program *ebpf.Program) (func() error, error) {
	qdisc := netlink.QdiscAttrs{LinkIndex: ifindex, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}
	filter := netlink.FilterAttrs{LinkIndex: ifindex, Parent: netlink.HANDLE_MIN_INGRESS, Protocol: unix.ETH_P_ALL, Priority: 1}
	return func() error { return nil }, errors.Join( // the filter ends with the interface
		ns.Handle.QdiscAdd(&netlink.Clsact{QdiscAttrs: qdisc}),
		ns.Handle.FilterAdd(&netlink.BpfFilter{FilterAttrs: filter, Fd: program.FD(), DirectAction: true}))
}
