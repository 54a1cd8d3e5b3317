package bpf

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// filter is a program in a cls_bpf filter on a clsact qdisc, with direct action. That was
// the usual way before TCX. The filter is removed with its interface, not with the pin of
// its program. The pin only shows that the filter is ours: a filter is ours if it runs the
// pinned program. So this works only in the interface's network namespace.
type filter struct{ *ebpf.Program }

var _ attachment = (*filter)(nil)

// The place of our filter on a hook is the first one. Because it is fixed, a new request
// replaces the old filter under RCU, without a gap (cls_bpf_change).
const (
	filterPriority = 1
	filterHandle   = 1
	filterName     = "varve" // marks a filter as ours
)

// attachFilter attaches or replaces our filter, and pins its program.
func (o *Objects) attachFilter(ifindex int, h hook, prog *ebpf.Program) error {
	if err := putFilter(ifindex, h, prog); err != nil {
		return err
	}
	// The library remembers the pin of a program, and would move it.
	pinned, err := prog.Clone()
	if err != nil {
		return fmt.Errorf("program: %w", err)
	}
	return errors.Join(o.pinAttachment(pinned, ifindex, h), pinned.Close())
}

// putFilter attaches or replaces our filter. If there is no qdisc, it creates one. It never
// removes the qdisc, which does nothing without filters and is removed with the interface.
func putFilter(ifindex int, h hook, prog *ebpf.Program) error {
	nl, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer nl.Close()
	qdisc := &netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: ifindex, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}}
	if err := nl.QdiscAdd(qdisc); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("clsact qdisc: %w", err)
	}
	there, err := findFilter(nl, ifindex, h)
	if err != nil {
		return err
	}
	if bpf, ok := there.(*netlink.BpfFilter); there != nil && (!ok || bpf.Name != filterName) {
		return fmt.Errorf("%w: a filter of kind %s has priority %d", ErrForeignFilter, there.Type(), filterPriority)
	}
	f := &netlink.BpfFilter{FilterAttrs: filterAttrs(ifindex, h), Fd: prog.FD(), Name: filterName, DirectAction: true}
	if err := nl.FilterReplace(f); err != nil {
		return fmt.Errorf("filter: %w", err)
	}
	return nil
}

func filterAttrs(ifindex int, h hook) netlink.FilterAttrs {
	return netlink.FilterAttrs{LinkIndex: ifindex, Parent: h.parent, Handle: filterHandle, Priority: filterPriority, Protocol: unix.ETH_P_ALL}
}

// findFilter returns the filter in our place on a hook. It returns nil if there is no filter, no
// qdisc or no such interface.
func findFilter(nl *netlink.Handle, ifindex int, h hook) (netlink.Filter, error) {
	for {
		filters, err := nl.FilterList(&netlink.Dummy{LinkAttrs: netlink.LinkAttrs{Index: ifindex}}, h.parent)
		if errors.Is(err, netlink.ErrDumpInterrupted) {
			continue
		}
		if err != nil && !errors.Is(err, unix.ENODEV) {
			return nil, fmt.Errorf("filters: %w", err)
		}
		for _, f := range filters {
			if a := f.Attrs(); a.LinkIndex == ifindex && a.Priority == filterPriority && a.Handle == filterHandle {
				return f, nil
			}
		}
		return nil, nil
	}
}

func (f *filter) live(ifindex int, h hook) (live bool, err error) {
	err = f.find(ifindex, h, func(*netlink.Handle, netlink.Filter) error {
		live = true
		return nil
	})
	return live, err
}

func (f *filter) detach(ifindex int, h hook) error {
	return f.find(ifindex, h, func(nl *netlink.Handle, there netlink.Filter) error {
		if err := nl.FilterDel(there); err != nil && !errors.Is(err, unix.ENODEV) && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("filter: %w", err)
		}
		return nil
	})
}

// find calls fn if a filter runs this program.
func (f *filter) find(ifindex int, h hook, fn func(*netlink.Handle, netlink.Filter) error) error {
	info, err := f.Info()
	if err != nil {
		return fmt.Errorf("program info: %w", err)
	}
	id, ok := info.ID()
	if !ok {
		return errors.New("program info: the kernel returns no id")
	}
	nl, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer nl.Close()
	there, err := findFilter(nl, ifindex, h)
	if err != nil {
		return err
	}
	if bpf, ok := there.(*netlink.BpfFilter); ok && ebpf.ProgramID(bpf.Id) == id {
		return fn(nl, there)
	}
	return nil
}
