package beside

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

const hbonePort = 15008

var (
	serviceAddress = netip.MustParseAddrPort("10.96.0.10:80")
	probeSources   = [2]netip.Addr{netip.MustParseAddr("169.254.7.127"), netip.MustParseAddr("fd16:9254:7127:1337:ffff:ffff:ffff:ffff")}
)

// istio is a node with Istio's redirect rules, and with substitutes for its proxies.
type istio struct {
	*host
	ambient bool
	members map[netip.Addr]bool
}

// meshPod answers on the ports 80 and 81.
type meshPod struct {
	*testns.NS
	addrs [2]netip.Addr
	// dialled is the destination of the last connection from the pod, as its proxy has seen it. proxied counts the
	// connections to the pod that have passed its proxy.
	dialled atomic.Value
	proxied atomic.Int64
	sources sync.Map // the addresses that its servers have seen
}

func (p *meshPod) port(n uint16) netip.AddrPort { return netip.AddrPortFrom(p.addrs[0], n) }

// withIstio calls fn in a cgroup that the agent serves, so the test cannot be parallel.
func withIstio(t *testing.T, ambient bool, flags string, fn func(*istio)) {
	t.Helper()
	cgroup, err := testns.NewCgroup()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cgroup.Close(); err != nil {
			t.Error(err)
		}
	})
	m := &istio{host: newHost(t), ambient: ambient, members: map[netip.Addr]bool{}}
	m.start(strings.Fields(flags + " --dns-proxy off --enable-ipv6 --ipv4-range " +
		"10.244.0.0/24 --ipv6-range fd00:10:244::/64 --cgroup-root " + cgroup.Path())...)
	if ambient {
		m.load(m.node.NS, "ambient-node.nft")
	}
	m.Must(cgroup.Do(func() error { fn(m); return nil }))
}

func (m *istio) in(ns *testns.NS, commands ...string) {
	m.Helper()
	for _, command := range commands {
		words := strings.Fields(command)
		if out, err := ns.Output(m.Context(), words[0], words[1:]...); err != nil {
			m.Fatalf("%s: %v: %s", command, err, out)
		}
	}
}

func (m *istio) load(ns *testns.NS, rules string) {
	m.Helper()
	m.in(ns, "nft -f "+filepath.Join("testdata", rules))
}

// pod adds a pod outside of the mesh. Its addresses end with n.
func (m *istio) pod(name string, n int) *meshPod {
	m.Helper()
	ns := m.NewNS("istio-" + name)
	p := &meshPod{
		NS: ns, addrs: [2]netip.Addr{netip.MustParseAddr(fmt.Sprint("10.244.0.", n)), netip.MustParseAddr(fmt.Sprint("fd00:10:244::", n))},
	}
	m.Varve(m.node, "endpoint", "add", name, "--netns", ns.Path(), "--labels",
		"app="+name, "--address", fmt.Sprintf("%s,%s", p.addrs[0], p.addrs[1]))
	for _, port := range []int{80, 81} {
		m.accept(ns, port, func(c *net.TCPConn) {
			p.sources.Store(netip.MustParseAddrPort(c.RemoteAddr().String()).Addr(), true)
			relay(c, c)
		})
	}
	return p
}

// relay copies without splice, as Envoy and ztunnel do.
func relay(to io.Writer, from io.Reader) {
	_, _ = io.Copy(struct{ io.Writer }{to}, struct{ io.Reader }{from})
}

func (m *istio) accept(ns *testns.NS, port int, serve func(*net.TCPConn)) {
	m.Helper()
	var l *net.TCPListener
	m.Must(ns.Do(func() (err error) {
		l, err = net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv6unspecified, Port: port})
		return err
	}))
	m.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.AcceptTCP()
			if err != nil {
				return
			}
			go func() { serve(c); _ = c.Close() }()
		}
	}()
}

// enrol puts pods into the mesh. Its only Service has backend as its backend.
func (m *istio) enrol(backend *meshPod, others ...*meshPod) {
	m.Helper()
	pods := append([]*meshPod{backend}, others...)
	for _, p := range pods {
		m.members[p.addrs[0]] = true
	}
	for _, p := range pods {
		m.load(p.NS, map[bool]string{false: "istio.nft", true: "ambient.nft"}[m.ambient])
		m.accept(p.NS, 15001, func(c *net.TCPConn) {
			to, _ := meant(c)
			if p.dialled.Store(to); to == serviceAddress {
				to = backend.port(80)
			}
			if m.ambient && m.members[to.Addr()] { // HBONE has the real port inside
				m.forward(p, c, nil, netip.AddrPortFrom(to.Addr(), hbonePort), binary.BigEndian.AppendUint16(nil, to.Port()))
			} else {
				m.forward(p, c, nil, to, nil)
			}
		})
		m.accept(p.NS, 15006, func(c *net.TCPConn) {
			to, _ := meant(c)
			p.proxied.Add(1)
			m.forward(p, c, map[bool]net.IP{false: {127, 0, 0, 6}}[m.ambient], to, nil)
		})
		m.accept(p.NS, hbonePort, func(c *net.TCPConn) {
			var port uint16
			if binary.Read(c, binary.BigEndian, &port) == nil {
				p.proxied.Add(1)
				m.forward(p, c, nil, p.port(port), nil)
			}
		})
	}
}

// forward connects as a proxy of the pod, with the sidecar's user and ztunnel's mark.
func (m *istio) forward(p *meshPod, c net.Conn, from net.IP, to netip.AddrPort, header []byte) {
	dialer := net.Dialer{Timeout: patience, LocalAddr: &net.TCPAddr{IP: from}, Control: func(_, _ string, raw syscall.RawConn) (err error) {
		controlled := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, 0x539) })
		return errors.Join(controlled, err)
	}}
	var next net.Conn
	if p.Do(func() (err error) {
		if err := unix.Setfsuid(meshes["istio"].user); err != nil { // changes only this thread, which ends with the function
			return err
		}
		next, err = dialer.DialContext(m.Context(), "tcp4", to.String())
		return err
	}) != nil {
		return
	}
	if _, err := next.Write(header); err == nil {
		go func() { relay(next, c); _ = next.Close() }()
		relay(c, next)
	}
	_ = next.Close()
}

// service tells varve about the Service, and waits until a pod outside of the mesh reaches it.
func (m *istio) service(backend, client *meshPod) {
	m.Helper()
	file := filepath.Join(m.TempDir(), "service.yaml")
	m.Must(os.WriteFile(file, fmt.Appendf(nil, `
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: %s, ports: [{name: tcp, port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{name: tcp, port: 80}]
endpoints: [{addresses: [%s]}]
`, serviceAddress.Addr(), backend.addrs[0]), 0o600))
	m.Varve(m.node, "service", "apply", "-f", file)
	m.Eventually("the Service answers", func(context.Context) error { return client.ExchangeTCP(serviceAddress, soon) })
}

// allow replaces the ingress rules of the pod web.
func (m *istio) allow(rules string) {
	m.Helper()
	m.policy("web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [`+rules+`]}`)
}

// answers checks whether a connection gets an answer.
func (m *istio) answers(what string, from *testns.NS, to netip.AddrPort, want bool) {
	m.Helper()
	wait := soon
	if want {
		wait = patience / 8
	}
	if err := from.ExchangeTCP(to, wait); (err == nil) != want {
		m.Errorf("%s: %v, want an answer: %v\n%s", what, err, want, m.Varve(m.node, "observe", "--verdict", "DROPPED"))
	}
}
