//go:build guest

package dataplane

import (
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const congestionControl = "ipv4/tcp_congestion_control"

// This test needs a kernel with the module tcp_bbr, whose default is CUBIC.
func TestBBR(t *testing.T) {
	w := newNode(t, nil)
	restart := func(on, hostOnly bool) error {
		w.check(w.Close())
		w.config.BBR, w.config.BBRHostOnly = on, hostOnly
		w.open()
		return w.SetupNode(t.Context(), gateways)
	}
	has := func(ns *testns.NS, want string) {
		t.Helper()
		var got string
		if w.check(ns.Do(func() error { got = netspace.ReadSysctl(congestionControl); return nil })); got != want {
			t.Errorf("%s has %s, want %s", ns.Name(), got, want)
		}
	}
	w.config.HostRecord = filepath.Join(t.TempDir(), "host.json")
	w.check(restart(true, false))
	has(w.node, "bbr")
	w.start(nil, "a", "b")
	a, b := w.pods["a"], w.pods["b"]
	w.serve(b.ns, 80, b.ips()...)
	for _, to := range b.ips() {
		measuresBandwidth(w, a.ns, to)
	}

	w.check(w.node.Do(netspace.Want(congestionControl, "reno").Set))
	w.check(a.ns.Do(netspace.Want(congestionControl, "reno").Set))
	drift, err := w.CheckShared(t.Context(), gateways)
	isRepaired := func(d datapath.Drift) bool { return d.Object == "net.ipv4.tcp_congestion_control" && d.Err == nil }
	if err != nil || !slices.ContainsFunc(drift, isRepaired) {
		t.Errorf("drift %v, %v", drift, err)
	}
	has(w.node, "bbr")
	_, err = w.EnsureInterface(t.Context(), a.spec)
	w.check(err)
	has(a.ns, "reno")

	w.check(restart(true, true))
	c := w.spec("c")
	w.check(c.ns.Do(netspace.Want(congestionControl, "bbr").Set)) // as it would inherit from a real node
	_, err = w.EnsureInterface(t.Context(), c.spec)
	w.check(err)
	has(c.ns, "cubic")
	has(w.node, "bbr")

	w.check(restart(false, false))
	has(w.node, "cubic")

	w.check(restart(true, false))
	w.check(w.Close())
	left, release, err := Leftovers(t.Context(), w.config, "vv")
	w.check(err)
	for _, l := range left {
		if l.Kind == "sysctl" {
			w.check(l.Remove())
		}
	}
	w.check(release())
	has(w.node, "cubic")
}

// measuresBandwidth checks that BBR runs for a connection, and has an estimate of its bandwidth.
func measuresBandwidth(w *testNode, from *testns.NS, to netip.Addr) {
	w.t.Helper()
	conn, err := from.DialTCP(w.t.Context(), netip.AddrPortFrom(to, 80))
	w.check(err)
	defer conn.Close()
	for range 20 {
		w.check(testns.RoundTrip(conn, strings.Repeat("x", 30000), time.Minute))
	}
	raw, err := conn.(*net.TCPConn).SyscallConn()
	w.check(err)
	w.check(raw.Control(func(fd uintptr) {
		name, _ := unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION)
		info, err := unix.GetsockoptTCPCCBBRInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_CC_INFO)
		knowsBandwidth := err == nil && (info.Bw_lo != 0 || info.Bw_hi != 0)
		if name != "bbr" || !knowsBandwidth {
			w.t.Errorf("to %s: %s, %+v, %v", to, name, info, err)
		}
	}))
}
