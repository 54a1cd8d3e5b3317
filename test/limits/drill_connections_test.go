package limits

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// flowOpener opens UDP flows to an echo server, each to another address.
type flowOpener struct {
	conn  *net.UDPConn
	known netip.AddrPort // its flow exists, so no limit applies to it
	last  netip.Addr
}

// open sends one datagram on each of n new flows, and returns how many come back.
func (o *flowOpener) open(_ context.Context, n int) (echoed int, err error) {
	const batch = 128 // fits into the queues of the links
	for ; n > 0; n -= batch {
		for range min(n, batch) {
			o.last = o.last.Next()
			if _, err := o.conn.WriteToUDPAddrPort([]byte("x"), netip.AddrPortFrom(o.last, o.known.Port())); err != nil {
				return 0, err
			}
		}
		// The echo of this datagram is the last one of the batch.
		if _, err := o.conn.WriteToUDPAddrPort([]byte("x"), o.known); err != nil {
			return 0, err
		}
		for {
			_, from, err := o.conn.ReadFromUDPAddrPort(make([]byte, 1))
			if err != nil {
				return 0, err
			}
			if from == o.known {
				break
			}
			echoed++
		}
	}
	return echoed, nil
}

func TestDrillOfConnectionsToTheOutside(t *testing.T) {
	d := newTrafficDrill(t)
	servers := netip.MustParsePrefix("198.18.0.0/15") // for benchmarks (RFC 2544)
	d.IP(d.outside.NS, "route add local "+servers.String()+" dev lo")
	d.IP(d.m.NS, "route add "+servers.String()+" via "+d.outside.Addr.String())
	echo, err := d.outside.NS.EchoUDPEverywhere(7)
	d.Must(err)
	defer echo.Close()
	client, other := d.connectClient("client"), d.connectClient("other")
	tracked, err := strconv.Atoi(strings.TrimSpace(d.Exec(d.m.NS, "cat", "/proc/sys/net/netfilter/nf_conntrack_max")))
	d.Must(err)

	o := &flowOpener{known: netip.AddrPortFrom(d.outside.Addr, 7), last: servers.Addr()}
	d.Must(client.Do(func() (err error) {
		o.conn, err = net.ListenUDP("udp4", nil)
		return err
	}))
	defer o.conn.Close()
	d.tryBucket("connections to the outside", tokenBucket{
		burst: 16384 - 1, perSecond: float64(tracked / 128), // one is for the known flow
		send: func(ctx context.Context, n int) (int, error) {
			deadline, _ := ctx.Deadline()
			d.Must(o.conn.SetDeadline(deadline))
			return o.open(ctx, n)
		},
		otherIsServed: func(context.Context) error { return other.ExchangeUDP(o.known, testwait.Patience) },
	}, 6*16384)
	d.wantOveruse("client", "connections beyond this node")
}

func TestDrillOfTheClusterPort(t *testing.T) {
	d := newTrafficDrill(t)
	other := d.AddMachine("other")
	d.Invitation(d.m) // opens the port
	// A machine that wants to join needs no certificate.
	config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"varve-join"}, CurvePreferences: []tls.CurveID{tls.X25519}}
	handshake := func(ctx context.Context, from *testns.NS) error {
		c, err := from.DialTCP(ctx, netip.AddrPortFrom(d.m.Addr, 4747))
		if err != nil {
			return err
		}
		defer c.Close()
		return tls.Client(c, config).HandshakeContext(ctx)
	}
	otherIsServed := func(ctx context.Context) error { return handshake(ctx, other.NS) }
	d.Eventually("the cluster port is open", otherIsServed)
	d.tryBucket("connections to the cluster port", tokenBucket{
		burst: 2000, perSecond: 100, otherIsServed: otherIsServed,
		send: func(ctx context.Context, n int) (int, error) {
			var accepted atomic.Int64
			var g errgroup.Group
			g.SetLimit(128) // one at a time, a busy machine would stay below the rate
			for range n {
				g.Go(func() error {
					err := handshake(ctx, d.outside.NS)
					if closedByPeer(err) {
						return nil
					}
					accepted.Add(1)
					return err
				})
			}
			err := g.Wait()
			return int(accepted.Load()), err
		},
	}, 8*2000)
	d.Healthy(d.m)
}

func closedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
