package bpf

import (
	"errors"
	"fmt"
	"io"

	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// WatchNetfilter adds an event for each connection of a container that nftables or iptables drop in the caller's network
// namespace. Nothing is pinned. The caller must close the result.
func (o *Objects) WatchNetfilter() (io.Closer, error) {
	var netns unix.Stat_t
	if err := unix.Stat("/proc/thread-self/ns/net", &netns); err != nil {
		return nil, fmt.Errorf("network namespace: %w", err)
	}
	spec, err := loadNetfilter()
	if err != nil {
		return nil, fmt.Errorf("embedded object: %w", err)
	}
	if err := spec.Variables["own_netns"].Set(uint32(netns.Ino)); err != nil {
		return nil, fmt.Errorf("embedded object: %w", err)
	}
	program, err := o.loadProgram(spec, "on_drop")
	if err != nil {
		return nil, fmt.Errorf("program for the drops of netfilter: %w", err)
	}
	attached, err := link.AttachRawTracepoint(link.RawTracepointOptions{Name: "kfree_skb", Program: program})
	if err != nil {
		err = fmt.Errorf("tracepoint kfree_skb: %w", err)
	}
	return attached, errors.Join(err, program.Close())
}
