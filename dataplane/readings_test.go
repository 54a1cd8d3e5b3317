package dataplane

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/system"
)

// carried is the sum of a connection's readings.
type carried struct {
	sent, received abi.Amount
	stalls         int
	stalledAt      time.Duration
}

// readings adds up the readings of a node, by the client's address.
type readings struct {
	mu sync.Mutex
	of map[netip.AddrPort]carried
}

// follow adds readings until stop is called.
func (r *readings) follow(w *testNode) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- w.Readings(ctx, r.add) }()
	return func() {
		cancel()
		w.check(<-done)
	}
}

func (r *readings) add(got datapath.Reading) {
	r.mu.Lock()
	defer r.mu.Unlock()
	client := netip.AddrPortFrom(got.Opening.Src, got.Opening.SrcPort)
	c := r.of[client]
	c.sent = abi.Amount{Packets: c.sent.Packets + got.Sent.Packets, Bytes: c.sent.Bytes + got.Sent.Bytes}
	c.received = abi.Amount{Packets: c.received.Packets + got.Received.Packets, Bytes: c.received.Bytes + got.Received.Bytes}
	if got.StalledAt != 0 {
		c.stalls++
		c.stalledAt = got.StalledAt
	}
	r.of[client] = c
}

func (r *readings) get(conn net.Conn) carried {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.of[netip.MustParseAddrPort(conn.LocalAddr().String())]
}

// await waits until the readings of a connection are as wanted.
func (r *readings) await(t *testing.T, conn net.Conn, wanted func(carried) bool) carried {
	t.Helper()
	testwait.True(t, fmt.Sprint("the wanted readings of ", conn.LocalAddr()), func() bool { return wanted(r.get(conn)) })
	return r.get(conn)
}

func TestEachPacketIsReadOnce(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.start(nil, "a", "b")
	w.serve(w.pods["b"].ns, 80, w.pods["b"].ips()...)
	all := &readings{of: map[netip.AddrPort]carried{}}
	headers := map[net.Conn]uint64{}
	for _, client := range []*testns.NS{w.pods["a"].ns, w.node} {
		for i, ip := range w.pods["b"].ips() {
			w.check(client.Do(func() error {
				conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, 80)))
				headers[conn] = []uint64{28, 48}[i]
				return err
			}))
		}
	}
	const word = "varve"
	exchange := func() {
		for conn := range headers {
			w.check(testns.RoundTrip(conn, word, patience))
		}
	}
	wantTrips := func(trips uint64) {
		t.Helper()
		for conn, header := range headers {
			want := abi.Amount{Packets: trips, Bytes: trips * (header + uint64(len(word)))}
			all.await(t, conn, func(c carried) bool { return c.sent == want && c.received == want })
		}
	}
	stop := all.follow(w)
	exchange()
	wantTrips(1)

	shared, err := w.objs.OpenMeters()
	w.check(err)
	testwait.True(t, "the sleep of an idle node's reader", func() bool { return shared.Use.WakeAt.Load() == 0 })
	w.check(shared.Close())
	exchange()
	wantTrips(2)

	stop()
	exchange() // while no agent runs
	w.check(w.Close())
	w.open()
	defer all.follow(w)()
	exchange()
	wantTrips(4)
	for conn := range headers {
		w.check(conn.Close())
	}
}

// loseLargeSegments makes a socket drop what has more than 500 bytes, or lets it stop that.
func loseLargeSegments(t *testing.T, conn *net.TCPConn, lose bool) {
	t.Helper()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_LEN},
		{Code: unix.BPF_JMP | unix.BPF_JGT, K: 500, Jf: 1},
		{Code: unix.BPF_RET},
		{Code: unix.BPF_RET, K: 1 << 30},
	}
	if !lose {
		filter = filter[3:]
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	var refused error
	err = raw.Control(func(fd uintptr) {
		refused = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program)
	})
	if err != nil || refused != nil {
		t.Fatal(err, refused)
	}
}

// connect returns both ends of a new connection from a to b.
func connect(t *testing.T, w *testNode) (client, server *net.TCPConn) {
	t.Helper()
	var listener *net.TCPListener
	w.check(w.pods["b"].ns.Do(func() (err error) {
		listener, err = net.ListenTCP("tcp", &net.TCPAddr{IP: w.pods["b"].spec.IPv4.AsSlice()})
		return err
	}))
	defer listener.Close()
	w.check(w.pods["a"].ns.Do(func() (err error) {
		client, err = net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(netip.MustParseAddrPort(listener.Addr().String())))
		return err
	}))
	server, err := listener.AcceptTCP()
	w.check(err)
	t.Cleanup(func() {
		_ = client.Close() // it may be closed
		w.check(server.Close())
	})
	return client, server
}

func TestOnlyUnansweredSegmentsAreAStall(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	w.start(nil, "a", "b")
	all := &readings{of: map[netip.AddrPort]carried{}}
	defer all.follow(w)()
	const size = 4000
	send := func(conn *net.TCPConn) {
		_, err := conn.Write(make([]byte, size))
		w.check(err)
	}
	download, downloaded := connect(t, w)
	upload, uploaded := connect(t, w)
	impatient, toImpatient := connect(t, w)
	recovering, toRecovering := connect(t, w)
	slow, toSlow := connect(t, w)
	idle, toIdle := connect(t, w)
	for _, receiver := range []*net.TCPConn{download, uploaded, impatient, recovering} {
		loseLargeSegments(t, receiver, true)
	}
	began := system.SinceBoot()
	for _, sender := range []*net.TCPConn{downloaded, upload, toImpatient, toRecovering, toIdle} {
		send(sender)
	}
	w.check(idle.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second}))
	w.check(toSlow.SetWriteDeadline(time.Now().Add(time.Second)))
	if _, err := toSlow.Write(make([]byte, 64<<20)); err == nil {
		t.Fatal("the window of the slow reader is not full")
	}
	loseLargeSegments(t, recovering, false)
	_, err := io.ReadFull(recovering, make([]byte, size))
	w.check(err)
	time.Sleep(began + 2700*time.Millisecond - system.SinceBoot()) // it gives up before the segment that shows the stall
	w.check(impatient.SetLinger(0))
	w.check(impatient.Close())

	for name, client := range map[string]*net.TCPConn{"download": download, "upload": upload, "impatient client": impatient} {
		got := all.await(t, client, func(c carried) bool { return c.stalls > 0 })
		if after := got.stalledAt - began; after < 0 || after > 2*time.Second {
			t.Errorf("the %s has stalled %s after its data was sent", name, after)
		}
	}
	t.Logf("the stalls were known after %s", system.SinceBoot()-began)
	resent := all.get(download).received.Packets
	all.await(t, download, func(c carried) bool { return c.received.Packets > resent })
	for client, want := range map[*net.TCPConn]int{download: 1, upload: 1, impatient: 1, recovering: 0, slow: 0, idle: 0} {
		if got := all.get(client); got.stalls != want || got.received.Packets == 0 {
			t.Errorf("%s: %+v, want %d stalls", client.LocalAddr(), got, want)
		}
	}
}
