package main

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// relayTo returns an address on the browser's loopback that leads to an address in another network namespace.
func (w *liveCluster) relayTo(ns *testns.NS, target netip.AddrPort) string {
	w.Helper()
	listener, err := new(net.ListenConfig).Listen(w.Context(), "tcp", "127.0.0.1:0")
	w.Must(err)
	var relays sync.WaitGroup
	relays.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			relays.Go(func() {
				_ = connectTo(w.Context(), near, ns, target) // the client sees that its connection is closed
				near.Close()
			})
		}
	})
	w.Cleanup(func() {
		listener.Close()
		relays.Wait()
	})
	return listener.Addr().String()
}

// connectTo copies between near and a new TCP connection, until one of them or ctx ends. It fails only if it cannot
// connect. The caller must close near.
func connectTo(ctx context.Context, near io.ReadWriter, ns *testns.NS, target netip.AddrPort) error {
	far, err := ns.DialTCP(ctx, target)
	if err != nil {
		return err
	}
	defer far.Close()
	ctx, ended := context.WithCancel(ctx)
	defer ended()
	pump := func(to io.Writer, from io.Reader) {
		_, _ = io.Copy(to, from) // each end sees that its connection is closed
		ended()
	}
	go pump(far, near)
	go pump(near, far)
	<-ctx.Done()
	return nil
}
