package iface

import (
	"errors"
	"fmt"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
)

// These are the burst size and the queue size of a rate-limited interface: a time at its rate, and a minimum.
const (
	burstTime, leastBurst = 5 * time.Millisecond, 32 << 10 // bytes
	queueTime, leastQueue = 50 * time.Millisecond, 64 << 10
)

// limitInterface sets the limits of an endpoint as in s. Both limits are in the container's
// namespace, and are removed with its interface. Packets from the container wait where they
// are sent, so TCP slows down without losses. Packets to the container need a second
// device: the programs put packets directly into the container side, past any queue of the
// host side.
func limitInterface(pod *netspace.Namespace, peer netlink.Link, s datapath.InterfaceSpec) error {
	qdiscs, err := pod.Handle.QdiscList(peer)
	if err != nil {
		return fmt.Errorf("limits: %w", err)
	}
	limited, detour := false, false
	for _, q := range qdiscs {
		limited = limited || q.Type() == "tbf"
		detour = detour || q.Type() == "ingress"
	}
	if s.EgressRate > 0 || limited {
		if err := limitLink(pod, peer, s.EgressRate); err != nil {
			return fmt.Errorf("egress of %d bit/s: %w", s.EgressRate, err)
		}
	}
	if s.IngressRate == 0 && !detour {
		return nil
	}
	if err := limitIngress(pod, peer, s.IngressRate, detour); err != nil {
		return fmt.Errorf("ingress of %d bit/s: %w", s.IngressRate, err)
	}
	return nil
}

// limitLink limits how many bits per second a link sends; 0: no limit.
func limitLink(pod *netspace.Namespace, l netlink.Link, rate uint64) error {
	attrs := netlink.QdiscAttrs{LinkIndex: l.Attrs().Index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT}
	if rate == 0 {
		return pod.Handle.QdiscDel(&netlink.Tbf{QdiscAttrs: attrs})
	}
	bytes := max(rate/8, 1)
	within := func(t time.Duration, least uint64) uint64 {
		return min(max(uint64(float64(bytes)*t.Seconds()), least), 1<<30)
	}
	burst := within(burstTime, leastBurst)
	return pod.Handle.QdiscReplace(&netlink.Tbf{
		QdiscAttrs: attrs, Rate: bytes, Buffer: netlink.Xmittime(bytes, uint32(burst)), Limit: uint32(burst + within(queueTime, leastQueue)),
	})
}

// limitIngress makes packets for l wait in a second device. there says that l already has
// one.
func limitIngress(pod *netspace.Namespace, l netlink.Link, rate uint64, there bool) error {
	name := ifbName(l.Attrs().Name)
	in, err := pod.Link(name)
	if err != nil {
		return err
	}
	way := &netlink.Ingress{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: l.Attrs().Index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_INGRESS}}
	if there && (rate == 0 || in == nil) {
		if err := pod.Handle.QdiscDel(way); err != nil && !errors.Is(err, unix.ENOENT) {
			return err
		}
		there = false
	}
	if rate == 0 {
		if in == nil {
			return nil
		}
		return pod.Handle.LinkDel(in)
	}
	if in == nil {
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.MTU = name, l.Attrs().MTU
		if err := pod.Handle.LinkAdd(&netlink.Ifb{LinkAttrs: attrs}); err != nil {
			return fmt.Errorf("interface %s: %w", name, err)
		}
		if in, err = pod.Link(name); err == nil && in == nil {
			err = datapath.ErrNoInterface
		}
		if err != nil {
			return fmt.Errorf("interface %s: %w", name, err)
		}
	}
	if err := limitLink(pod, in, rate); err != nil {
		return err
	}
	if err := pod.SetSysctls(pod.IPv6Sysctls(name, false, false)); err != nil {
		return err
	}
	if err := pod.Handle.LinkSetUp(in); err != nil {
		return err
	}
	if !there {
		if err := pod.Handle.QdiscAdd(way); err != nil {
			return err
		}
	} else if filters, err := pod.Handle.FilterList(l, way.Handle); err != nil || len(filters) > 0 {
		return err // an earlier call may have failed before it added the filter
	}
	return pod.Handle.FilterAdd(&netlink.U32{
		FilterAttrs: netlink.FilterAttrs{LinkIndex: l.Attrs().Index, Parent: way.Handle, Priority: 1, Protocol: unix.ETH_P_ALL},
		RedirIndex:  in.Attrs().Index,
	})
}

// ifbName returns the name of the device in which packets for an interface wait.
func ifbName(container string) string {
	const prefix = "in-"
	return prefix + container[:min(len(container), unix.IFNAMSIZ-1-len(prefix))]
}
