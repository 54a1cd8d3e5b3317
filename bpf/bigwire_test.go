package bpf

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// longerThan returns a socket that gets the first byte of each frame of the second pod with more than size bytes.
func (n *node) longerThan(t *testing.T, size int) (fd int) {
	t.Helper()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_LEN},
		{Code: unix.BPF_JMP | unix.BPF_JGT | unix.BPF_K, K: uint32(size), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1},
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	do(t, n.pods[1], func() (err error) {
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0); err != nil {
			return err
		}
		t.Cleanup(func() { _ = unix.Close(fd) })
		return errors.Join(
			unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}),
			unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})}))
	})
	return fd
}

// big sets the MTU on both sides of both pairs, and lets packets grow to size bytes. It
// returns the limit for IPv4 packets. Before Linux 6.3, interfaces have no such setting,
// and the limit is what fits into IPv4's length field.
func (n *node) big(mtu, size int) (ipv4 int) {
	n.t.Helper()
	set := func(name string) error {
		l, err := netlink.LinkByName(name)
		if err != nil {
			return err
		}
		return errors.Join(netlink.LinkSetMTU(l, mtu),
			netlink.LinkSetGSOMaxSize(l, size), netlink.LinkSetGROMaxSize(l, size),
			netlink.LinkSetGSOIPv4MaxSize(l, size), netlink.LinkSetGROIPv4MaxSize(l, size))
	}
	for i, name := range []string{"a", "b"} {
		for _, err := range []error{n.ns.Do(func() error { return set(name) }), n.pods[i].Do(func() error { return set(name + "-pod") })} {
			if err != nil {
				n.t.Fatal(name, err)
			}
		}
	}
	err := n.ns.Do(func() error {
		l, err := netlink.LinkByName("a")
		if err == nil {
			ipv4 = int(l.Attrs().GSOIPv4MaxSize)
		}
		return err
	})
	if err != nil {
		n.t.Fatal(err)
	}
	if ipv4 == 0 {
		return min(size, 65536)
	}
	return ipv4
}

// TestWireBig: jumbo frames, GSO and BIG TCP packets arrive as they were sent. Some kernels
// add a jumbo payload option to BIG TCP packets over IPv6.
func TestWireBig(t *testing.T) {
	n := newNode(t)
	const size = 8 << 20
	data := make([]byte, size)
	rnd := rand.NewChaCha8([32]byte{1})
	if _, err := rnd.Read(data); err != nil {
		t.Fatal(err)
	}
	// TCP makes packets of what it sends in a millisecond, which is little on a slow machine. BBR would ignore this minimum.
	runIn(t, n.pods[0], "echo 255 >/proc/sys/net/ipv4/tcp_min_tso_segs; echo reno >/proc/sys/net/ipv4/tcp_congestion_control")
	// A packet also has at most half of the receiver's window, which would otherwise grow only as fast as the receiver reads.
	runIn(t, n.pods[1], "echo 4096 %[1]d %[1]d >/proc/sys/net/ipv4/tcp_rmem", size)
	for _, tt := range []struct{ mtu, gso int }{{1500, 65536}, {9000, 65536}, {1500, 196608}, {9000, 196608}} {
		ipv4 := n.big(tt.mtu, tt.gso)
		families(t, func(t *testing.T, v family) {
			gso := tt.gso
			if v.of(n.b).Is4() {
				gso = ipv4
			}
			big := n.longerThan(t, gso/2)
			n.transfer(t, v, data)
			if _, err := unix.Read(big, make([]byte, 1)); err != nil {
				t.Errorf("MTU %d, GSO %d: no packet of more than %d bytes arrived: %v", tt.mtu, gso, gso/2, err)
			}
		})
	}
	for counter, packets := range n.counters() {
		switch counter {
		case "forwarded egress", "forwarded ingress", "multicast egress", "multicast ingress",
			"neighbour request egress", "neighbour request ingress", "lost events":
		default:
			t.Errorf("%d packets dropped: %s", packets, counter)
		}
	}
}

// transfer sends data from the first pod to the second one, and checks that it arrives
// unchanged.
func (n *node) transfer(t *testing.T, v family, data []byte) {
	t.Helper()
	want := sha256.Sum256(data)
	var l net.Listener
	do(t, n.pods[1], func() (err error) {
		l, err = net.Listen("tcp", netip.AddrPortFrom(v.of(n.b), 0).String())
		return err
	})
	defer l.Close()
	got := make(chan error, 1)
	go func() {
		c, err := l.Accept()
		if err != nil {
			got <- err
			return
		}
		defer c.Close()
		h := sha256.New()
		k, err := io.Copy(h, c)
		if err == nil && [32]byte(h.Sum(nil)) != want {
			err = fmt.Errorf("%d bytes with other content", k)
		}
		got <- err
	}()
	c, err := dial(n.pods[0], l.Addr().(*net.TCPAddr).AddrPort())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Write(data); err != nil {
		t.Error(err)
	}
	if err := errors.Join(c.Close(), <-got); err != nil {
		t.Error(err)
	}
}
