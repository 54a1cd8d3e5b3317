package connectivity

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"
)

var loopback = netip.MustParseAddrPort("127.0.0.1:0")

// listen starts a TCP server that serves one client at a time. handle gets the number of the connection, from 1.
func listen(t *testing.T, handle func(n int, c net.Conn)) string {
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(loopback))
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		l.Close()
		running.Wait()
	})
	running.Go(func() {
		for n := 1; ; n++ {
			c, err := l.Accept()
			if err != nil {
				return
			}
			handle(n, c)
			c.Close()
		}
	})
	return l.Addr().String()
}

// answering returns a server that works for some connections, and closes the others after its greeting.
func answering(t *testing.T, works func(n int) bool) string {
	return listen(t, func(n int, c net.Conn) {
		io.WriteString(c, "web 127.0.0.1\n")
		if works(n) {
			io.Copy(c, c)
		}
	})
}

func TestOutcomes(t *testing.T) {
	server, err := ServeProbes("web", loopback)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	silent, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(loopback))
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	web, nowhere := server.TCP.Addr().String(), silent.LocalAddr().String()
	small := answering(t, func(int) bool { return false })
	late := answering(t, func(n int) bool { return n > 1 })
	flapping := answering(t, func(n int) bool { return n%inARow != 0 })
	once, brief := ProbeRequest{Timeout: time.Minute}, ProbeRequest{Timeout: 10 * time.Millisecond}
	for _, c := range []struct {
		name    string
		request ProbeRequest
		probe   Probe
		problem string
	}{
		{"TCP", once, Probe{Kind: TCP, To: web, Want: "web"}, ""},
		{"UDP", once, Probe{Kind: UDP, To: server.UDP.Addr().String()}, ""},
		{"any server", once, Probe{Kind: Connect, To: small}, ""},
		{"a wrong backend", once, Probe{Kind: TCP, To: web, Want: "db"}, "another server than db"},
		{"only small packets", once, Probe{Kind: TCP, To: small, Want: "web"}, "MTU"},
		{"a Service that comes late", ProbeRequest{Timeout: time.Minute, Patience: time.Minute}, Probe{Kind: TCP, To: late, Want: "web"}, ""},
		{"a path that works by chance", once, Probe{Kind: TCP, To: flapping, Want: "web"}, "MTU"},
		{"lost", brief, Probe{Kind: UDP, To: nowhere}, "no answer"},
		{"no DNS", brief, Probe{Kind: DNS, To: nowhere, Name: "web.test."}, "no DNS response"},
		{"denied", ProbeRequest{Timeout: brief.Timeout, Denied: true}, Probe{Kind: UDP, To: nowhere}, ""},
		{"a handshake is no denial", ProbeRequest{Timeout: time.Minute, Denied: true}, Probe{Kind: TCP, To: small}, "although the policy"},
	} {
		c.request.Probes = []Probe{c.probe}
		got := RunProbe(t.Context(), c.request)[0]
		if !strings.Contains(got.Problem, c.problem) || (got.Problem == "") != (c.problem == "") {
			t.Errorf("%s: the problem is %q, want %q", c.name, got.Problem, c.problem)
		}
		if c.probe.Kind == TCP && c.problem == "" && got.Seen != loopback.Addr() {
			t.Errorf("%s: the server sees %s", c.name, got.Seen)
		}
	}
}
