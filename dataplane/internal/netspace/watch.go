package netspace

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/timing"
)

// watchBuffer limits how many messages of the kernel can wait for Watch.
const watchBuffer = 256

// Changes counts the kernel's messages after which routes or neighbours may differ.
type Changes struct {
	Watching atomic.Bool // Watch gets all messages
	Count    atomic.Uint64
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
	for {
		var news, open bool
		select {
		case <-ctx.Done():
			return nil
		case _, open = <-links:
			news = true
		case _, open = <-settings:
			news = true
		case a, ok := <-addrs:
			news, open = !a.NewAddr, ok
		case r, ok := <-routes:
			news, open = r.Type == unix.RTM_DELROUTE, ok
			n.Changes.Count.Add(1) // a new route may have replaced one of ours
		case e, ok := <-neighbours:
			news, open = e.Type == unix.RTM_DELNEIGH, ok
		}
		if !open {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("network namespace %s: the kernel's messages were lost", n.Path)
		}
		if news {
			n.Changes.Count.Add(1)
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
