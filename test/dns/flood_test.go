package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

var portRE = regexp.MustCompile(`DNS proxy listens.* port=(\d+)(?: own_port=(\d+))?`)

// ports returns the ports on which the proxy listens.
func (s *stage) ports() (ports []uint16) {
	s.Helper()
	s.Eventually("the proxy tells its ports", func(context.Context) error {
		m := portRE.FindStringSubmatch(s.agent.Log())
		if m == nil {
			return errors.New("not yet")
		}
		for _, text := range m[1:] {
			if text == "" {
				continue
			}
			n, err := strconv.ParseUint(text, 10, 16)
			if err != nil {
				return err
			}
			ports = append(ports, uint16(n))
		}
		return nil
	})
	return ports
}

// The proxy must answer only packets that the BPF programs pass to it. Containers, other machines and
// processes of the host must get no answer if they connect to its ports directly, at any address.
func TestStrangers(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	question, err := new(dns.Msg).SetQuestion("n1.domain.com.", dns.TypeA).Pack()
	w.Must(err)
	silent := func(from *testns.NS, to netip.AddrPort) error {
		ctx, cancel := context.WithTimeout(t.Context(), silence)
		defer cancel()
		if c, err := from.DialTCP(ctx, to); err == nil {
			c.Close()
			return fmt.Errorf("%s takes TCP connections of %s", to, from.Name())
		}
		c, err := from.DialUDP(ctx, to)
		if err != nil {
			return nil //nolint:nilerr // there is no route to this address
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(silence))
		if _, err := c.Write(question); err != nil {
			return nil //nolint:nilerr // nobody answers
		}
		if n, err := c.Read(make([]byte, 512)); err == nil {
			return fmt.Errorf("%s answers %s with %d bytes", to, from.Name(), n)
		}
		return nil
	}
	ports := w.ports()
	ask := func(when string) {
		t.Helper()
		for _, port := range ports {
			for _, from := range []*testns.NS{w.node, w.client.NS, w.outside} {
				to := []netip.Addr{nodeAddr[0], nodeAddr[1], netip.MustParseAddr("10.244.0.1"), netip.MustParseAddr("240.0.0.2")}
				if from == w.node {
					to = append(to, netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback())
				}
				for _, a := range to {
					if err := silent(from, netip.AddrPortFrom(a, port)); err != nil {
						t.Errorf("%s: %v", when, err)
					}
				}
			}
		}
	}
	ask("while agent and proxy run")
	w.agent.Kill()
	ask("without an agent")
	w.resolves(w.client, outsideAddr[0], "n1.domain.com", site(1))
}

// flood is a number of datagrams and connections that is larger than the buffers of the proxy's sockets.
const (
	floodDatagrams   = 40_000
	floodConnections = 5_000
)

// While the proxy does not run, one container sends as many questions as it can, and opens complete and
// incomplete connections. Others must still connect at once, and get their answers when the proxy runs again.
// The status must name the container that caused the flood.
func TestFlood(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	half := w.add("default/half", "app", "client")
	if _, err := half.Output(t.Context(), "nft", `add table inet half; add chain inet half in { type filter hook input priority 0; }; `+
		`add rule inet half in tcp flags & (syn|ack) == syn|ack drop`); err != nil {
		t.Fatal(err)
	}
	w.resolves(w.client, outsideAddr[0], "n1.domain.com", site(1))
	pid := w.proxyPID()
	w.Must(unix.Kill(pid, unix.SIGSTOP))
	running := func() { _ = unix.Kill(pid, unix.SIGCONT) }
	defer running()

	server := netip.AddrPortFrom(outsideAddr[0], 53)
	question, err := new(dns.Msg).SetQuestion("dead.domain.com.", dns.TypeA).Pack()
	w.Must(err)
	c, err := w.other.DialUDP(t.Context(), server)
	w.Must(err)
	defer c.Close()
	for range floodDatagrams {
		_, _ = c.Write(question)
	}
	for _, from := range []*pod{w.other, half} {
		fds, err := connectAll(from, server)
		defer func() {
			for _, fd := range fds {
				unix.Close(fd)
			}
		}()
		w.Must(err)
	}

	victim := newClient(w.stage, w.client)
	began := time.Now()
	dialed := make(chan error, 1)
	var tcp net.Conn
	go func() {
		var err error
		tcp, err = victim.dial("tcp", server)
		dialed <- err
	}()
	udp, err := victim.dial("udp", server)
	w.Must(err)
	defer udp.Close()
	w.Must((&dns.Conn{Conn: udp}).WriteMsg(new(dns.Msg).SetQuestion("n2.domain.com.", dns.TypeA)))
	select {
	case err := <-dialed:
		w.Must(err)
		t.Logf("connected after %s", time.Since(began))
	case <-time.After(20 * time.Second):
		t.Fatal("one container's connections keep out those of another")
	}
	defer tcp.Close()
	running()
	w.Must((&dns.Conn{Conn: tcp}).WriteMsg(new(dns.Msg).SetQuestion("n3.domain.com.", dns.TypeA)))
	for _, c := range []net.Conn{udp, tcp} {
		_ = c.SetReadDeadline(time.Now().Add(limit / 3))
		if r, err := (&dns.Conn{Conn: c}).ReadMsg(); err != nil || len(r.Answer) != 1 {
			t.Errorf("the question over %s: %v, %v", c.RemoteAddr().Network(), r, err)
		}
	}
	w.Eventually("who flooded is named", func(ctx context.Context) error {
		st, err := w.proxy.Status(ctx)
		if err != nil {
			return err
		}
		for _, o := range st.Overuses {
			if o.Name == "client" {
				t.Fatalf("the victim is named: %+v", o)
			}
			if o.Name == "other" {
				return nil
			}
		}
		return fmt.Errorf("%+v", st.Overuses)
	})
}

// connectAll starts many connections, and returns their sockets.
func connectAll(from *pod, to netip.AddrPort) (fds []int, err error) {
	err = from.Do(func() error {
		for range floodConnections {
			fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return err
			}
			fds = append(fds, fd)
			err = unix.Connect(fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
			if err != nil && !errors.Is(err, unix.EINPROGRESS) {
				return err
			}
		}
		return nil
	})
	return fds, err
}
