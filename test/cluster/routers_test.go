package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// Five nodes: two are at the same switch, three are behind routers, one of them in a network with a smaller
// MTU, and two use BIG TCP. All containers must reach each other, with and without the tunnel, and also if
// the kernel and not a device computes the checksums. It must still work when all agents are dead.
func TestRouters(t *testing.T) {
	t.Parallel()
	w := found(t, native)
	n1 := w.nodes[0]
	nodes := []*testcluster.Machine{n1, w.join("n2", native)}
	for i, args := range [][]string{{native, "--enable-ipv4-big-tcp", "--enable-ipv6-big-tcp"}, {"--enable-ipv4-big-tcp", "--enable-ipv6-big-tcp"}, {}} {
		m := w.machine(fmt.Sprint("n", i+3))
		mtu := 1500
		if i == 2 {
			mtu = 1400
		}
		w.Must(m.Route(t.Context(), mtu))
		w.Start(m, append(w.invitation(), args...)...)
		nodes = append(nodes, m)
	}
	all := make([]*container, len(nodes))
	for i, m := range nodes {
		all[i] = w.run(m, fmt.Sprint("c", i+1))
	}
	everybody := func(when string) {
		t.Helper()
		for _, from := range all {
			for _, to := range all {
				w.speaks(when+": "+from.name+" to "+to.name, from.NS, to.addrs...)
				w.Eventually(when+": much from "+from.name+" to "+to.name, func(ctx context.Context) error { return from.sendMuch(ctx, to) })
			}
		}
	}
	everybody("at first")
	for _, m := range nodes {
		w.Exec(m.NS, "ethtool", "-K", "eth0", "tx", "on", "tso", "on")
	}
	everybody("with offloads")
	w.policy(n1, "only-c1", `{"endpointSelector": {"matchLabels": {"app": "c5"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "c1"}}]}]}`)
	w.Eventually("c4, which may not", func(context.Context) error { return refused(all[3].NS, all[4].addrs...) })
	for _, m := range nodes {
		m.Agent.Kill()
	}
	w.speaks("without agents", all[0].NS, all[4].addrs...)
	if err := errors.Join(refused(all[1].NS, all[4].addrs...), refused(all[2].NS, all[4].addrs...)); err != nil {
		t.Error("without agents: ", err)
	}
}

// sendMuch exchanges data that is too large for one packet, even with BIG TCP: over TCP, and as a UDP
// datagram in fragments.
func (c *container) sendMuch(ctx context.Context, to *container) error {
	var errs []error
	for _, a := range to.addrs {
		at := netip.AddrPortFrom(a, 80)
		for _, kind := range []struct {
			dial func(context.Context, netip.AddrPort) (net.Conn, error)
			size int
		}{{c.DialTCP, 400_000}, {c.DialUDP, 4000}} {
			if err := sendBack(ctx, kind.dial, at, kind.size); err != nil {
				errs = append(errs, fmt.Errorf("%d bytes to %s: %w", kind.size, at, err))
			}
		}
	}
	return errors.Join(errs...)
}

// sendBack sends data to an echo server, and reads at the same time, since the server answers at once.
func sendBack(ctx context.Context, dial func(context.Context, netip.AddrPort) (net.Conn, error), at netip.AddrPort, size int) error {
	return sendBackWithin(ctx, 5*time.Second, dial, at, size)
}

func sendBackWithin(ctx context.Context, limit time.Duration, dial func(context.Context, netip.AddrPort) (net.Conn, error), at netip.AddrPort, size int) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := dial(ctx, at)
	if err != nil {
		return err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	sent, got := bytes.Repeat([]byte("varve"), size/5), make([]byte, size)
	written := make(chan error, 1)
	go func() { _, err := conn.Write(sent); written <- err }()
	_, err = io.ReadFull(conn, got)
	if err == nil && !bytes.Equal(sent, got) {
		err = errors.New("other bytes came back")
	}
	if err != nil {
		conn.Close()
	}
	return errors.Join(err, <-written)
}
