package netspace

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/timing"
)

// watchBuffer limits how many messages of the kernel can wait for Watch.
const watchBuffer = 256

// Changes counts the kernel's messages after which routes or neighbours between nodes may differ.
type Changes struct {
	Watching atomic.Bool // Watch gets all messages
	Count    atomic.Uint64
	// ContainerPrefix begins the names of containers' interfaces, whose messages do not count; nil: not known.
	ContainerPrefix atomic.Pointer[string]
	// Expected reports whether a message about a route says only what its owner wants; nil: none does.
	Expected atomic.Pointer[func(*netlink.RouteUpdate) bool]
}

func (c *Changes) isContainer(l netlink.Link) bool {
	prefix := c.ContainerPrefix.Load()
	return prefix != nil && l.Type() == "veth" && strings.HasPrefix(l.Attrs().Name, *prefix)
}

func (c *Changes) expects(r *netlink.RouteUpdate) bool {
	expected := c.Expected.Load()
	return expected != nil && (*expected)(r)
}

// containerLinks remembers the interfaces of containers. Each kind of message has its own socket, so one about a route
// may come before or after those about its interface.
type containerLinks struct {
	node  *Namespace
	known map[int]bool // by number, which the kernel does not use again soon
}

// mostKnownLinks limits the memory for interfaces that are gone.
const mostKnownLinks = 8192

func (c *containerLinks) note(l netlink.Link) bool {
	if c.known == nil || len(c.known) == mostKnownLinks {
		c.known = map[int]bool{}
	}
	c.known[l.Attrs().Index] = c.node.Changes.isContainer(l)
	return c.known[l.Attrs().Index]
}

func (c *containerLinks) has(index int) bool {
	if is, known := c.known[index]; known || index == 0 {
		return is
	}
	l, err := c.node.Handle.LinkByIndex(index)
	return err == nil && c.note(l)
}

// Watch counts the kernel's messages in n.Changes, and calls changed after each one that may need a repair.
// It returns nil when ctx ends.
func (n *Namespace) Watch(ctx context.Context, changed func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	at := netns.NsHandle(n.File.Fd())
	var (
		links      = make(chan netlink.LinkUpdate, watchBuffer)
		addrs      = make(chan netlink.AddrUpdate, watchBuffer)
		routes     = make(chan netlink.RouteUpdate, watchBuffer)
		neighbours = make(chan netlink.NeighUpdate, watchBuffer)
		settings   = make(chan struct{}, 1)
	)
	// The senders must not block when Watch returns.
	defer func() {
		cancel()
		go drain(links)
		go drain(addrs)
		go drain(routes)
		go drain(neighbours)
	}()
	ignore := func(error) {} // the channel is closed as well
	for what, subscribe := range map[string]func() error{
		"interfaces": func() error {
			return netlink.LinkSubscribeWithOptions(links, ctx.Done(), netlink.LinkSubscribeOptions{Namespace: &at, ErrorCallback: ignore})
		},
		"addresses": func() error {
			return netlink.AddrSubscribeWithOptions(addrs, ctx.Done(), netlink.AddrSubscribeOptions{Namespace: &at, ErrorCallback: ignore})
		},
		"routes": func() error {
			return netlink.RouteSubscribeWithOptions(routes, ctx.Done(), netlink.RouteSubscribeOptions{Namespace: &at, ErrorCallback: ignore})
		},
		"neighbours": func() error {
			return netlink.NeighSubscribeWithOptions(neighbours, ctx.Done(), netlink.NeighSubscribeOptions{Namespace: &at, ErrorCallback: ignore})
		},
		"settings": func() error { return subscribeSettings(ctx, at, settings) },
	} {
		if err := subscribe(); err != nil {
			return fmt.Errorf("follow %s: %w", what, err)
		}
	}
	n.Changes.Count.Add(1) // for all that has happened while nobody watched
	n.Changes.Watching.Store(true)
	defer n.Changes.Watching.Store(false)
	containers := containerLinks{node: n}
	for {
		var news, counts, open bool
		select {
		case <-ctx.Done():
			return nil
		case l, ok := <-links:
			news, open = true, ok
			counts = ok && !containers.note(l.Link)
		case _, open = <-settings:
			news = true
		case a, ok := <-addrs:
			news, open = !a.NewAddr, ok
			counts = news && !containers.has(a.LinkIndex)
		case r, ok := <-routes:
			news, open = r.Type == unix.RTM_DELROUTE, ok
			counts = !n.Changes.expects(&r) && !containers.has(r.LinkIndex) // a new route may have replaced one of ours
		case e, ok := <-neighbours:
			news, open = e.Type == unix.RTM_DELNEIGH, ok
			counts = news && !containers.has(e.LinkIndex)
		}
		if !open {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("network namespace %s: the kernel's messages were lost", n.Path)
		}
		if counts {
			n.Changes.Count.Add(1)
		}
		if news {
			changed()
		}
	}
}

func drain[T any](ch <-chan T) {
	for range ch {
	}
}

// subscribeSettings sends to changed when somebody sets forwarding or rp_filter of an interface, until ctx ends. It
// never blocks, so changed needs a buffer. If the kernel's messages stop, it closes changed.
func subscribeSettings(ctx context.Context, at netns.NsHandle, changed chan<- struct{}) error {
	socket, err := nl.SubscribeAt(at, netns.None(), unix.NETLINK_ROUTE, unix.RTNLGRP_IPV4_NETCONF, unix.RTNLGRP_IPV6_NETCONF)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, socket.Close)
	go func() {
		defer close(changed)
		for {
			if _, _, err := socket.Receive(); err != nil && !errors.Is(err, unix.ENOBUFS) { // ENOBUFS: there were many
				return
			}
			timing.Wake(changed)
		}
	}()
	return nil
}
