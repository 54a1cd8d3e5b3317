// Package dns tests the real binary and its DNS proxy against the promises in docs/policy/dns.md, with real DNS
// servers and clients, and with connections to the addresses in their answers.
package dns

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/netns"
)

const (
	// limit is how long to wait for something that must happen, on a busy machine.
	limit = 3 * time.Minute
	// silence is how long to wait for an answer that must not come.
	silence = 300 * time.Millisecond
)

// binary is the path of the varve binary, which is built only once.
var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

// Addresses from the ranges for documentation (RFC 5737, RFC 3849). They exist only in the test's own
// namespaces.
var (
	nodeAddr    = pair("198.51.100.1", "2001:db8:100::1")
	outsideAddr = pair("198.51.100.2", "2001:db8:100::2")
	unboundAddr = pair("198.51.100.3", "2001:db8:100::3")
)

// addrs is an IPv4 and an IPv6 address.
type addrs [2]netip.Addr

func pair(v4, v6 string) addrs { return addrs{netip.MustParseAddr(v4), netip.MustParseAddr(v6)} }

// site returns the addresses of a server outside, by its number. All of them answer.
func site(number int) addrs {
	return pair(fmt.Sprintf("203.0.%d.%d", 112+number/250, 1+number%250), fmt.Sprintf("2001:db8:113::%x", 1+number))
}

// pod is a container.
type pod struct {
	*testns.NS
	ref  string
	addr addrs
}

// stage has a node with an agent, and machines outside.
type stage struct {
	testcluster.Test
	dir           string
	args          []string // additional arguments of the agent
	node, outside *testns.NS
	agent         *testbin.Process
	client        *api.Client
	proxy         *proxy.LinkClient
}

func newStage(t *testing.T, args ...string) *stage {
	t.Helper()
	s := &stage{dir: t.TempDir(), args: args}
	s.Test = testcluster.Test{TB: t, Patience: limit, TryLimit: 10 * time.Second}
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(s.dir, "bpf"), unix.MNT_DETACH) })
	t.Cleanup(func() { netns.KillUsersOf(s.dir) })
	s.node, s.outside = s.NewHost("node"), s.NewHost("outside")
	var err error
	s.client, err = api.New(filepath.Join(s.dir, "varve.sock"))
	s.Must(err)
	t.Cleanup(s.client.Close)
	s.proxy = proxy.NewLinkClient(filepath.Join(s.dir, "dns.sock"))
	t.Cleanup(s.proxy.Close)
	s.Wire(s.node, "uplink", s.outside, "eth0")
	err = errors.Join(s.node.Do(func() error { return testns.SkipDAD("uplink") }), s.outside.Do(func() error { return testns.SkipDAD("eth0") }))
	s.Must(err)
	s.IPBatch(s.node, "link set uplink up", "addr add 198.51.100.1/24 dev uplink", "addr add 2001:db8:100::1/64 dev uplink nodad",
		"route add 203.0.112.0/20 via 198.51.100.2", "route add 2001:db8:113::/64 via 2001:db8:100::2")
	s.IPBatch(s.outside, "link set eth0 up", "addr add 198.51.100.2/24 dev eth0", "addr add 198.51.100.3/24 dev eth0",
		"addr add 2001:db8:100::2/64 dev eth0 nodad", "addr add 2001:db8:100::3/64 dev eth0 nodad",
		"route add local 203.0.112.0/20 dev lo", "route add local 2001:db8:113::/64 dev lo",
		"route add 10.244.0.0/24 via 198.51.100.1", "route add fd00:10:244::/64 via 2001:db8:100::1")
	s.echo(s.outside, 443)
	s.start()
	return s
}

// echo starts echo servers for TCP and UDP on a port, at all addresses of a namespace.
func (s *stage) echo(ns *testns.NS, port uint16) {
	s.Helper()
	s.EchoTCP(ns, port, netip.IPv6Unspecified())
	udp, err := ns.EchoUDPEverywhere(port)
	s.Must(err)
	s.Cleanup(func() { _ = udp.Close() })
}

// places are the common arguments of agent and proxy. Answers may wait long for their addresses, so that
// tests do not fail on busy machines.
func (s *stage) places() []string {
	return []string{"--config", os.DevNull, "--state-dir", filepath.Join(s.dir, "state"), "--bpf-root", filepath.Join(s.dir, "bpf"),
		"--node-name", "node-1", "--dns-socket", filepath.Join(s.dir, "dns.sock"), "--tofqdns-proxy-response-max-delay", "10s"}
}

// run starts varve in the node's namespace.
func (s *stage) run(args ...string) *testbin.Process {
	s.Helper()
	p, err := testbin.Start(s.node, binary, args...)
	s.Must(err)
	s.Cleanup(func() {
		p.Kill()
		if log := p.Log(); s.Failed() || strings.Contains(log, "panic") || strings.Contains(log, "fatal error") {
			s.Errorf("%s:\n%s", args[0], log)
		}
	})
	return p
}

// start starts the agent, and waits until the newest revision is in force.
func (s *stage) start() {
	s.Helper()
	s.launch()
	s.inForce()
}

// launch starts the agent without waiting.
func (s *stage) launch() {
	s.Helper()
	args := append([]string{"agent"}, s.places()...)
	args = append(args, "--socket", filepath.Join(s.dir, "varve.sock"), "--snapshot-threshold", "64")
	for _, a := range nodeAddr {
		args = append(args, "--node-ip", a.String())
	}
	s.agent = s.run(append(args, s.args...)...)
}

// startProxy starts a proxy without an agent, as systemd does.
func (s *stage) startProxy() {
	s.Helper()
	s.run(append([]string{"dns-proxy"}, s.places()...)...)
	s.proxyPID()
}

// proxyPID waits until a proxy has its rules, and returns its process id.
func (s *stage) proxyPID() (pid int) {
	s.Helper()
	s.Eventually("the proxy answers", func(ctx context.Context) error {
		st, err := s.proxy.Status(ctx)
		if err == nil && st.Rules == 0 {
			err = errors.New("it has no rules")
		}
		pid = st.PID
		return err
	})
	return pid
}

// killProxy ends the proxy with SIGKILL.
func (s *stage) killProxy() {
	s.Helper()
	pid := s.proxyPID()
	s.Must(unix.Kill(pid, unix.SIGKILL))
	s.Eventually("the proxy is gone", func(ctx context.Context) error {
		if st, err := s.proxy.Status(ctx); err == nil && st.PID == pid {
			return fmt.Errorf("process %d answers", pid)
		}
		return nil
	})
}

func (s *stage) status(ctx context.Context, verify bool) (*varvev1.StatusResponse, error) {
	r, err := s.client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{Verify: verify}))
	if err != nil {
		return nil, err
	}
	return r.Msg, nil
}

// inForce waits until the newest revision is in force.
func (s *stage) inForce() {
	s.Helper()
	s.Eventually("the log is in force", func(ctx context.Context) error {
		st, err := s.status(ctx, false)
		if err == nil && st.Revision != st.AppliedRevision {
			err = fmt.Errorf("revision %d of %d", st.AppliedRevision, st.Revision)
		}
		return err
	})
}

// equal waits until all rows of the kernel's maps are equal to the tables computed from the log.
func (s *stage) equal() {
	s.Helper()
	s.Eventually("status --verify", func(ctx context.Context) error {
		st, err := s.status(ctx, true)
		if err != nil {
			return err
		}
		if len(st.Differences) > 0 || !bytes.Equal(st.KernelDigest, st.TablesDigest) {
			return fmt.Errorf("tables %x, kernel %x: %v", st.TablesDigest, st.KernelDigest, st.Differences)
		}
		return nil
	})
}

// add connects a pod.
func (s *stage) add(ref, key, value string) *pod {
	s.Helper()
	namespace, name, _ := strings.Cut(ref, "/")
	p := &pod{NS: s.NewHost(name), ref: ref}
	r, err := s.client.Endpoints.Add(s.Context(), connect.NewRequest(&varvev1.AddEndpointRequest{
		Namespace: namespace, Name: name, Labels: map[string]string{key: value}, Netns: p.Path(),
	}))
	s.Must(err)
	for i, a := range []string{r.Msg.Endpoint.GetIpv4(), r.Msg.Endpoint.GetIpv6()} {
		bare, _, _ := strings.Cut(a, "/")
		p.addr[i], err = netip.ParseAddr(bare)
		s.Must(err)
	}
	return p
}

// apply applies a policy from testdata, and waits until it is in force.
func (s *stage) apply(file string, replace ...string) {
	s.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", file))
	s.Must(err)
	manifest := strings.NewReplacer(replace...).Replace(string(text))
	if _, err := s.client.Policies.Apply(s.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: manifest, Source: file})); err != nil {
		s.Fatal(err)
	}
	s.inForce()
}

// reaches checks that the first packet to an address arrives. It uses one datagram, since TCP would send a
// lost packet again.
func (s *stage) reaches(p *pod, to netip.Addr) {
	s.Helper()
	if err := p.ExchangeUDP(addrPort(to), limit); err != nil {
		s.Fatalf("%s, first datagram: %v", p.ref, err)
	}
	if err := p.ExchangeTCP(addrPort(to), limit); err != nil {
		s.Fatalf("%s: %v", p.ref, err)
	}
}

// closed returns nil if packets to an address get no answer.
func closed(p *pod, to netip.Addr) error {
	udp := make(chan error, 1)
	go func() { udp <- p.ExchangeUDP(addrPort(to), silence) }()
	for _, err := range []error{p.ExchangeTCP(addrPort(to), silence), <-udp} {
		if !isTimeout(err) {
			return fmt.Errorf("%s to %s: want it dropped in silence, got %v", p.ref, to, err)
		}
	}
	return nil
}

func isTimeout(err error) bool {
	var ne net.Error
	return errors.Is(err, context.DeadlineExceeded) || os.IsTimeout(err) || errors.As(err, &ne) && ne.Timeout()
}

func (s *stage) dropped(p *pod, to netip.Addr) {
	s.Helper()
	s.Must(closed(p, to))
}

// addrPort returns the address and port of a server outside.
func addrPort(a netip.Addr) netip.AddrPort { return netip.AddrPortFrom(a, 443) }
