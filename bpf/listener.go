package bpf

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

// listeners is the attached program that finds the sockets of the L7 proxy.
type listeners struct {
	collection *ebpf.Collection
	link       link.Link
}

// AttachListeners makes the caller's network namespace deliver connections for containers'
// addresses to these sockets. They must listen for TCP over IPv4 and IPv6. The programs for
// packets select the connections. If several processes do this, the last one gets the
// connections, until it ends or closes the returned Closer.
//
// The caller gives a socket for IPv4 and one for IPv6 for each way, from abi.WayRouted on.
func (o *Objects) AttachListeners(sockets ...syscall.Conn) (_ io.Closer, err error) {
	spec, err := loadListener()
	if err != nil {
		return nil, fmt.Errorf("embedded object: %w", err)
	}
	l := new(listeners)
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("program for listening sockets: %w", err), l.Close())
		}
	}()
	if l.collection, err = o.loadSharingMaps(spec); err != nil {
		return nil, err
	}
	for i, socket := range sockets {
		raw, err := socket.SyscallConn()
		if err != nil {
			return nil, err
		}
		var put error
		if err := raw.Control(func(fd uintptr) { put = l.collection.Maps["listeners"].Put(uint32(i), uint64(fd)) }); err != nil || put != nil {
			return nil, errors.Join(err, put)
		}
	}
	ns, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, err
	}
	defer ns.Close()
	l.link, err = link.AttachNetNs(int(ns.Fd()), l.collection.Programs["find_proxy"])
	if err != nil {
		return nil, err
	}
	return l, nil
}

// Close implements io.Closer.
func (l *listeners) Close() error {
	var err error
	if l.link != nil {
		err = l.link.Close()
	}
	if l.collection != nil {
		l.collection.Close()
	}
	return err
}
