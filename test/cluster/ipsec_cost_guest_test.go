//go:build guest

package cluster

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// most is how many times the instructions of the kernel's own tunnel an encrypted packet may take.
const most = 1.11

// An encrypted packet between containers takes hardly more instructions than by an IPsec tunnel of the
// kernel between two routers, without varve. They are counted with `make test-vm VM="-icount ..."`, and
// the time that they take says nothing without.
func TestIPsecCost(t *testing.T) {
	w := newTestCluster(t)
	n1, n2 := w.machine("n1"), w.machine("n2")
	w.Must(n1.Cable(t.Context(), n2))
	w.Must(n1.Forward(), n2.Forward())                            // as the routers do; else varve would also filter what the hosts forward
	w.Start(n1, append(w.keyFile(n1, 1), "--dns-proxy=child")...) // as usual, because its routing rules cost something
	w.Start(n2, append(append(w.invitation(), w.keyFile(n2, 1)...), "--dns-proxy=child")...)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.speaks("a to b", a.NS, b.addrs[0])
	w.Varve(n1, "encrypt", "status")
	for _, m := range w.nodes {
		m.Agent.Kill()
	}
	from, to := w.routers()
	ours, theirs := w.oneWay(a.NS, b.NS, b.addrs[0]), w.oneWay(from, to, routed[3])
	counted, err := os.ReadFile("/proc/cmdline")
	w.Must(err)
	for _, size := range []int{64, 1300} {
		mine, other := ours(size), theirs(size)
		ratio := float64(mine) / float64(other)
		t.Logf("%d bytes: %d ns with varve, %d ns by the kernel's own tunnel: %.3f", size, mine, other, ratio)
		if slices.Contains(strings.Fields(string(counted)), "icount") && ratio > most {
			t.Errorf("%d bytes: %.3f times the instructions, want at most %.2f", size, ratio, most)
		}
	}
}

// oneWay measures how long a datagram takes from one namespace to another. It returns the median, because
// timers and other processes add their instructions to some datagrams.
func (w *testCluster) oneWay(from, to *testns.NS, addr netip.Addr) func(size int) time.Duration {
	w.Helper()
	at := &unix.SockaddrInet4{Port: 9, Addr: addr.As4()}
	open := func(ns *testns.NS, use func(int, unix.Sockaddr) error) (fd int) {
		err := ns.Do(func() (err error) {
			if fd, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0); err != nil {
				return err
			}
			return errors.Join(use(fd, at), unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 60}))
		})
		w.Must(err)
		w.Cleanup(func() { _ = unix.Close(fd) })
		return fd
	}
	receiver, sender := open(to, unix.Bind), open(from, unix.Connect)
	return func(size int) time.Duration {
		buf, took := make([]byte, size), make([]time.Duration, 2000)
		for i := range took {
			began := time.Now()
			if _, err := unix.Write(sender, buf); err != nil {
				w.Fatal(err)
			}
			if _, err := unix.Read(receiver, buf); err != nil {
				w.Fatalf("a datagram from %s to %s: %v", from.Name(), addr, err)
			}
			took[i] = time.Since(began)
		}
		slices.Sort(took)
		return took[len(took)/2]
	}
}

// routed are a client, its router, the other router, and the server behind that.
var routed = []netip.Addr{
	netip.MustParseAddr("10.1.0.2"), netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("198.51.100.2"), netip.MustParseAddr("10.2.0.2"),
}

// routers makes a tunnel of the kernel's IPsec, with a client at one end and a server at the other.
func (w *testCluster) routers() (client, server *testns.NS) {
	w.Helper()
	var all []*testns.NS
	for _, name := range []string{"client", "left", "right", "server"} {
		ns := w.NewNS("t-" + name)
		all = append(all, ns)
	}
	ip := func(ns *testns.NS, args string) {
		w.Helper()
		w.Exec(ns, "ip", strings.Fields(args)...)
	}
	client, server = all[0], all[3]
	ip(all[1], "link add wan type veth peer name wan netns "+all[2].Path())
	for i, router := range all[1:3] {
		end, lan, other := []*testns.NS{client, server}[i], []string{"10.1.0", "10.2.0"}[i], []string{"10.2.0", "10.1.0"}[i]
		own, far := routed[1+i].String(), routed[2-i].String()
		ip(router, "link add lan type veth peer name eth0 netns "+end.Path())
		ip(router, "address add "+lan+".1/24 dev lan")
		ip(router, "address add "+own+"/24 dev wan")
		ip(router, "link set lan up")
		ip(router, "link set wan up")
		ip(router, "route add "+other+".0/24 via "+far)
		ip(end, "address add "+lan+".2/24 dev eth0")
		ip(end, "link set eth0 up")
		ip(end, "route add default via "+lan+".1")
		w.Must(router.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644) }))
		for j, spi := range []string{"0x101", "0x102"} {
			ip(router, "xfrm state add src "+routed[1+j].String()+" dst "+routed[2-j].String()+" proto esp spi "+spi+
				" mode tunnel replay-window 1024 flag esn aead rfc4106(gcm(aes)) 0x"+fileKeys[1+j]+" 128")
		}
		for _, way := range []string{"out src LAN dst OTHER tmpl src OWN dst FAR", "in src OTHER dst LAN tmpl src FAR dst OWN", "fwd src OTHER dst LAN tmpl src FAR dst OWN"} {
			dir, selector, _ := strings.Cut(way, " ")
			selector, tmpl, _ := strings.Cut(selector, " tmpl ")
			ip(router, strings.NewReplacer("LAN", lan+".0/24", "OTHER", other+".0/24", "OWN", own, "FAR", far).Replace(
				"xfrm policy add "+selector+" dir "+dir+" tmpl "+tmpl+" proto esp mode tunnel"))
		}
	}
	return client, server
}
