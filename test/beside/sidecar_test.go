package beside

import (
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// mesh describes how a service mesh redirects a pod's connections to its sidecar.
type mesh struct {
	rules   string // file in testdata
	user    int    // user id of the sidecar, whose own packets are not redirected
	in, out uint16 // ports where the sidecar accepts connections to the pod, and from the pod
	// source and server are the addresses that the sidecar uses for its connection to the pod's program. If
	// source is invalid, any address is used. If server is invalid, it is the address to which the client
	// connected.
	source, server netip.Addr
}

var meshes = map[string]mesh{
	"istio":   {rules: "istio.nft", user: 1337, in: 15006, out: 15001, source: netip.MustParseAddr("127.0.0.6")},
	"linkerd": {rules: "linkerd.nft", user: 2102, in: 4143, out: 4140, server: netip.MustParseAddr("127.0.0.1")},
}

// join adds a sidecar to a pod.
func (m *mesh) join(h *host, pod *testns.NS) {
	h.Helper()
	rules, err := filepath.Abs(filepath.Join("testdata", m.rules))
	h.Must(err)
	if out, err := pod.Output(h.Context(), "nft", "-f", rules); err != nil {
		h.Fatalf("%v: %s", err, out)
	}
	for _, port := range []uint16{m.in, m.out} {
		var l *net.TCPListener
		h.Must(pod.Do(func() (err error) { l, err = net.ListenTCP("tcp4", &net.TCPAddr{Port: int(port)}); return err }))
		h.Cleanup(func() { l.Close() })
		go func() {
			for {
				c, err := l.AcceptTCP()
				if err != nil {
					return
				}
				go m.pass(pod, c, port == m.in)
			}
		}()
	}
}

// meant returns the original destination of a redirected connection.
func meant(c *net.TCPConn) (to netip.AddrPort, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return to, err
	}
	cerr := raw.Control(func(fd uintptr) {
		var a *unix.IPv6Mreq // has the same size as struct sockaddr_in
		if a, err = unix.GetsockoptIPv6Mreq(int(fd), unix.IPPROTO_IP, unix.SO_ORIGINAL_DST); err == nil {
			to = netip.AddrPortFrom(netip.AddrFrom4([4]byte(a.Multiaddr[4:8])), binary.BigEndian.Uint16(a.Multiaddr[2:4]))
		}
	})
	if err == nil {
		err = cerr
	}
	return to, err
}

func (m *mesh) pass(pod *testns.NS, c *net.TCPConn, in bool) {
	defer c.Close()
	to, err := meant(c)
	if err != nil {
		return
	}
	dialer := net.Dialer{Timeout: patience}
	if in && m.source.IsValid() {
		dialer.LocalAddr = &net.TCPAddr{IP: m.source.AsSlice()}
	}
	if in && m.server.IsValid() {
		to = netip.AddrPortFrom(m.server, to.Port())
	}
	var on net.Conn
	err = pod.Do(func() (err error) {
		if err := unix.Setfsuid(m.user); err != nil { // changes only this thread, which ends with the function
			return err
		}
		on, err = dialer.Dial("tcp4", to.String())
		return err
	})
	if err != nil {
		return
	}
	defer on.Close()
	go func() { _, _ = io.Copy(on, c) }()
	_, _ = io.Copy(c, on)
}

// In pods with sidecars, policy must apply to the original ports, not to the ports of the sidecar.
func TestSidecars(t *testing.T) {
	t.Parallel()
	for name, m := range meshes {
		t.Run(name, func(t *testing.T) { testSidecars(t, &m) })
	}
}

func testSidecars(t *testing.T, m *mesh) {
	h := newHost(t)
	h.start("--dns-proxy", "off")
	pods := map[string]*container{}
	for _, name := range []string{"web", "client", "other"} {
		ns := h.NewNS("beside-pod-" + name)
		words := strings.Fields(strings.ReplaceAll(h.Varve(h.node, "endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+name), ",", ""))
		pods[name] = &container{ns, name, netip.MustParseAddr(words[3])}
		m.join(h, ns)
	}
	if _, err := pods["web"].EchoTCP(netip.MustParseAddrPort("0.0.0.0:80")); err != nil {
		t.Fatal(err)
	}
	h.policy("web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "client"}}], "toPorts": [{"ports": [{"port": "80", "protocol": "TCP"}]}]}]}`)
	h.policy("client", `{"endpointSelector": {"matchLabels": {"app": "client"}}, "egress": [{"toPorts": [{"ports": [{"port": "80", "protocol": "TCP"}]}]}]}`)
	h.reaches("client to web", pods["client"].NS, pods["web"].addr, true)
	h.reaches("other to web", pods["other"].NS, pods["web"].addr, false)
}
