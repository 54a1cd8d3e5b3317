package dataplane

import (
	"context"
	"errors"

	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/timing"
)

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
