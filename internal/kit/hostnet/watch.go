// Package hostnet reads the host's addresses, chooses the node's among them, and reports changes of its interfaces and addresses.
package hostnet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/timing"
)

// Watch sends to changed, without waiting, when an interface, an address or a default route of the host may have
// changed, and once at its start. It ignores interfaces whose names begin with containerPrefix. It returns nil
// when ctx ends.
func Watch(ctx context.Context, containerPrefix string, changed chan<- struct{}) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("watch the host's interfaces: %w", err)
	}
	socket := os.NewFile(uintptr(fd), "netlink")
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	const groups = unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR | unix.RTMGRP_IPV4_ROUTE | unix.RTMGRP_IPV6_ROUTE
	err = unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups})
	buffer := make([]byte, 64<<10)
	for news := true; err == nil; {
		if news {
			timing.Wake(changed)
		}
		var n int
		n, err = socket.Read(buffer)
		if errors.Is(err, unix.ENOBUFS) { // messages were lost
			news, err = true, nil
		} else {
			news = hasNews(buffer[:n], containerPrefix)
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("watch the host's interfaces: %w", err)
}

// hasNews reports whether [Watch] has to report one of the kernel's messages in a datagram.
func hasNews(datagram []byte, containerPrefix string) bool {
	messages, err := syscall.ParseNetlinkMessage(datagram)
	if err != nil {
		return true
	}
	for _, m := range messages {
		switch m.Header.Type {
		case unix.RTM_NEWLINK, unix.RTM_DELLINK:
			if l, err := netlink.LinkDeserialize(nil, m.Data); err != nil || !strings.HasPrefix(l.Attrs().Name, containerPrefix) {
				return true
			}
		case unix.RTM_NEWADDR, unix.RTM_DELADDR:
			a := nl.DeserializeIfAddrmsg(m.Data)
			if a.Family != unix.AF_INET6 || a.Scope != unix.RT_SCOPE_LINK {
				return true
			}
			if l, err := netlink.LinkByIndex(int(a.Index)); err == nil && !strings.HasPrefix(l.Attrs().Name, containerPrefix) { // else it is gone
				return true
			}
		case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
			if nl.DeserializeRtMsg(m.Data).Dst_len == 0 {
				return true
			}
		}
	}
	return false
}
