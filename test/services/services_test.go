// Package services tests services with the real binary: who can reach them from where, and that no connection
// fails when backends or the agent are replaced.
package services

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// limit is how long to wait for something that must happen, on a busy machine.
const limit = 3 * time.Minute

func TestMain(m *testing.M) { os.Exit(testns.Main(m, "services")) }

// node has a host with an agent and containers, and a client on another machine.
type node struct {
	*testcluster.Kit
	machine       *testcluster.Machine
	host, outside *testns.NS
	cgroup        *testns.Cgroup
	args          []string // additional arguments of the agent
}

func newNode(t *testing.T, args ...string) *node {
	t.Helper()
	cgroup := testcluster.Test{TB: t}.NewCgroup()
	n := &node{Kit: testcluster.NewKit(t), cgroup: cgroup, args: args}
	n.Patience = limit
	n.machine = n.AddUnwired("node-1")
	n.host, n.outside = n.machine.NS, n.NewHost("outside")
	n.Wire(n.host, "uplink", n.outside, "eth0")
	n.Sh(n.host, "ip link set uplink up; ip addr add 198.51.100.1/24 dev uplink; ip route add default via 198.51.100.2")
	n.Sh(n.outside, "ip link set eth0 up; ip addr add 198.51.100.2/24 dev eth0")
	n.start()
	return n
}

func (n *node) start() {
	n.Helper()
	n.Must(n.machine.Start(append([]string{"--cgroup-root", n.cgroup.Path(), "--dns-proxy", "off"}, n.args...)...))
	n.Healthy(n.machine)
}

// apply applies a manifest.
func (n *node) apply(manifest string) {
	n.Helper()
	n.Apply(n.machine, "service", manifest)
}

// add connects a container.
func (n *node) add(name, app, addr string) *testns.NS {
	n.Helper()
	ns := n.NewHost(name)
	n.Varve(n.machine, "endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+app, "--address", addr)
	return ns
}

// server connects a container with an echo server on port 8080.
func (n *node) server(name, app, addr string) *testns.NS {
	n.Helper()
	ns := n.add(name, app, addr)
	n.EchoTCP(ns, 8080, netip.IPv4Unspecified())
	return ns
}

// dial opens a connection like a process in a container.
func (n *node) dial(from *testns.NS, to string) (conn net.Conn, err error) {
	err = n.cgroup.Do(func() error {
		return from.Do(func() error {
			conn, err = (&net.Dialer{Timeout: limit}).Dial("tcp4", to)
			return err
		})
	})
	return conn, err
}

// ask sends one request over a new connection.
func (n *node) ask(from *testns.NS, to string) error {
	conn, err := n.dial(from, to)
	if err != nil {
		return err
	}
	defer conn.Close()
	return testns.RoundTrip(conn, "varve", limit)
}

const web = `
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  clusterIP: 10.96.0.80
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
`

func TestWhoReachesAService(t *testing.T) {
	n := newNode(t)
	client := n.add("client", "client", "10.244.0.9")
	n.apply(web)
	if err := n.ask(client, "10.96.0.80:80"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("a service without backends: %v, want refused", err)
	}
	n.Prints(n.machine, "observe --verdict DROPPED", "default/client", "10.96.0.80:80", "no backend")
	backend := n.server("web", "web", "10.244.0.10")
	for name, c := range map[string]struct {
		from *testns.NS
		to   string
	}{
		"a container":              {client, "10.96.0.80:80"},
		"a container by node port": {client, "198.51.100.1:30080"},
		"the node":                 {n.host, "10.96.0.80:80"},
		"the node by its loopback": {n.host, "127.0.0.1:30080"},
		"its own backend":          {backend, "10.96.0.80:80"},
	} {
		if err := n.ask(c.from, c.to); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := n.outside.ExchangeTCP(netip.MustParseAddrPort("198.51.100.1:30080"), limit); err != nil {
		t.Errorf("another machine: %v", err)
	}
	if out := n.Varve(n.machine, "observe", "--last", "1"); !strings.Contains(out, "to service default/web:80") {
		t.Errorf("observe does not name the service: %s", out)
	}
	if peer, err := n.peerOfMapped(client, netip.MustParseAddrPort("10.96.0.80:80")); err != nil || peer != "[::ffff:10.96.0.80]:80" {
		t.Errorf("a socket of IPv6 that connects to the service is connected to %s %v", peer, err)
	}
	if out := n.Varve(n.machine, "bpf", "lb", "list"); !strings.Contains(out, "10.96.0.80:80/tcp") || !strings.Contains(out, "10.244.0.10:8080/tcp ready") {
		t.Errorf("bpf lb list lacks the service or its backend:\n%s", out)
	}
}

// peerOfMapped connects an IPv6 socket to an IPv4 address, and returns the peer address that the socket
// reports.
func (n *node) peerOfMapped(from *testns.NS, to netip.AddrPort) (peer string, err error) {
	err = n.cgroup.Do(func() error {
		return from.Do(func() error {
			fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return err
			}
			defer unix.Close(fd)
			if err := unix.Connect(fd, &unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())}); err != nil {
				return err
			}
			sa, err := unix.Getpeername(fd)
			if a, ok := sa.(*unix.SockaddrInet6); ok {
				peer = netip.AddrPortFrom(netip.AddrFrom16(a.Addr), uint16(a.Port)).String()
			}
			return err
		})
	})
	return peer, err
}

// TestConnectionsEndWithTheirBackend checks that a connection stays open when its backend leaves the service,
// and ends when the backend is gone, also if the agent was restarted without its state.
func TestConnectionsEndWithTheirBackend(t *testing.T) {
	n := newNode(t)
	client := n.add("client", "client", "10.244.0.9")
	n.apply(web)
	n.server("web", "web", "10.244.0.10")
	inside, err := n.dial(client, "10.96.0.80:80")
	n.Must(err)
	defer inside.Close()
	outside, err := n.outside.DialTCP(t.Context(), netip.MustParseAddrPort("198.51.100.1:30080"))
	n.Must(err)
	defer outside.Close()
	alive := func(when string) {
		t.Helper()
		if err := errors.Join(testns.RoundTrip(inside, "varve", limit), testns.RoundTrip(outside, "varve", limit)); err != nil {
			t.Errorf("%s: %v", when, err)
		}
	}
	alive("at first")
	n.Varve(n.machine, "endpoint", "label", "web", "app=old")
	n.Eventually("the service refuses", func(context.Context) error {
		if err := n.ask(client, "10.96.0.80:80"); !errors.Is(err, unix.ECONNREFUSED) {
			return fmt.Errorf("%w, want refused", err)
		}
		return nil
	})
	alive("after the backend has left the service")
	n.machine.Agent.Kill()
	n.start()
	alive("after the agent has begun anew")
	n.Varve(n.machine, "endpoint", "delete", "web")
	n.Eventually("the connection from inside is aborted", func(context.Context) error {
		if err := testns.RoundTrip(inside, "varve", time.Second); !errors.Is(err, unix.ECONNABORTED) {
			return fmt.Errorf("%w, want aborted", err)
		}
		return nil
	})
	if err := testns.RoundTrip(outside, "varve", limit); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("the connection from outside: %v, want reset", err)
	}
}

// TestOthersChangeWhereConnectionsGo deletes a row from the map with a service's backends. The agent must
// repair it.
func TestOthersChangeWhereConnectionsGo(t *testing.T) {
	n := newNode(t)
	n.apply(web)
	n.server("web", "web", "10.244.0.10")
	pins, err := filepath.Glob(filepath.Join(n.machine.Dir, "bpf", "v*", "maps", "slots"))
	if err != nil || len(pins) != 1 {
		t.Fatal(pins, err)
	}
	slots, err := ebpf.LoadPinnedMap(pins[0], nil)
	n.Must(err)
	defer slots.Close()
	var key, value []byte
	if !slots.Iterate().Next(&key, &value) {
		t.Fatal("a service with a backend has no slot")
	}
	n.Must(slots.Delete(key))
	n.Eventually("the slot is there again", func(context.Context) error { return slots.Lookup(key, &value) })
}

// TestRollingUpdate replaces all backends, and restarts the agent meanwhile, while clients in a container or
// outside send requests. No request may fail. A connection that stays open must end when its backend is gone.
func TestRollingUpdate(t *testing.T) {
	t.Run("outside", func(t *testing.T) { rollingUpdate(t, true) })
	t.Run("inside", func(t *testing.T) { rollingUpdate(t, false) })
}

func rollingUpdate(t *testing.T, outside bool) {
	n := newNode(t)
	client := n.add("client", "client", "10.244.0.9")
	n.server("web-0", "web", "10.244.0.10")
	slice := func(endpoints ...string) {
		t.Helper()
		n.apply(`
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, clusterIP: 10.96.0.80, ports: [{port: 80, nodePort: 30080}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-1, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{port: 8080}]
endpoints:
- ` + strings.Join(endpoints, "\n- "))
	}
	ready := func(i int) string { return fmt.Sprintf("{addresses: [10.244.0.%d]}", 10+i) }
	ends := func(i int) string {
		return fmt.Sprintf("{addresses: [10.244.0.%d], conditions: {ready: false, serving: true, terminating: true}}", 10+i)
	}
	slice(ready(0))
	ended := unix.ECONNABORTED
	connect := func() (net.Conn, error) { return n.dial(client, "10.96.0.80:80") }
	if outside { // a process is in only one cgroup, so one run cannot have clients inside and outside
		ended = unix.ECONNRESET
		connect = func() (net.Conn, error) {
			return n.outside.DialTCP(t.Context(), netip.MustParseAddrPort("198.51.100.1:30080"))
		}
	}
	held, err := connect()
	n.Must(err)
	defer held.Close()

	var wg sync.WaitGroup
	stop := make(chan struct{})
	var done [3]atomic.Int64 // number of finished requests of each client
	for i := range done {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				conn, err := connect()
				if err == nil {
					err = errors.Join(testns.RoundTrip(conn, "varve", limit), conn.Close())
				}
				if err != nil {
					t.Errorf("client %d, after %d requests: %v", i, done[i].Load(), err)
					return
				}
				done[i].Add(1)
			}
		})
	}
	requests := func() {
		t.Helper()
		for i := range done {
			from := done[i].Load()
			n.Eventually("requests go on", func(context.Context) error {
				if t.Failed() || done[i].Load() < from+3 {
					return errors.New("they do not")
				}
				return nil
			})
		}
	}
	for i := range 3 {
		requests()
		n.server(fmt.Sprintf("web-%d", i+1), "web", fmt.Sprintf("10.244.0.%d", 11+i))
		slice(ends(i), ready(i+1))
		if i == 1 {
			n.machine.Agent.Kill()
			requests()
			n.start()
		}
		requests() // waits until the earlier requests have ended
		slice(ready(i + 1))
		n.Varve(n.machine, "endpoint", "delete", fmt.Sprintf("web-%d", i))
	}
	requests()
	close(stop)
	wg.Wait()
	if err := testns.RoundTrip(held, "varve", limit); !errors.Is(err, ended) {
		t.Errorf("a connection whose backend is gone: %v, want %v", err, ended)
	}
}

// TestFromKubeProxy lets varve take over the services of kube-proxy, which translates addresses with nftables
// rules. Existing connections must stay open, also after these rules are deleted.
func TestFromKubeProxy(t *testing.T) {
	n := newNode(t, "--kube-proxy-replacement=false")
	client := n.add("client", "client", "10.244.0.9")
	n.server("web", "web", "10.244.0.10")
	n.apply(web)
	n.Sh(n.host, `nft -f - <<'E'
table ip kube-proxy {
	chain services { ip daddr 10.96.0.80 tcp dport 80 dnat to 10.244.0.10:8080; fib daddr type local tcp dport 30080 dnat to 10.244.0.10:8080; }
	chain prerouting { type nat hook prerouting priority -100; jump services; }
	chain output { type nat hook output priority -100; jump services; }
}
E`)
	var conns []net.Conn
	connect := func() {
		t.Helper()
		inside, err := n.dial(client, "10.96.0.80:80")
		n.Must(err)
		outside, err := n.outside.DialTCP(t.Context(), netip.MustParseAddrPort("198.51.100.1:30080"))
		n.Must(err)
		conns = append(conns, inside, outside)
	}
	defer func() {
		for _, c := range conns {
			c.Close()
		}
	}()
	alive := func(when string) {
		t.Helper()
		for i, c := range conns {
			if err := testns.RoundTrip(c, "varve", limit); err != nil {
				t.Errorf("%s, connection %d: %v", when, i, err)
			}
		}
	}
	connect()
	alive("by the other proxy")
	n.machine.Agent.Stop()
	n.args = nil
	n.start()
	n.Eventually("varve serves", func(context.Context) error {
		if out := n.Varve(n.machine, "status", "-o", "wide"); !strings.Contains(out, "all clients reach them") {
			return errors.New(out)
		}
		return nil
	})
	connect()
	alive("beside the other proxy")
	n.Sh(n.host, "nft delete table ip kube-proxy")
	connect()
	alive("without the other proxy")
}
