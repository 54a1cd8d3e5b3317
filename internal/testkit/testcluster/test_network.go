package testcluster

import (
	"net"
	"net/http"
	"net/netip"
	"strings"

	"github.com/miekg/dns"

	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// NewNS makes a network namespace. Its loopback interface is down.
func (t Test) NewNS(name string) *testns.NS {
	t.Helper()
	ns, err := testns.New(name)
	t.Must(err)
	t.closeAtEnd(ns.Close)
	return ns
}

// NewHost makes a network namespace whose loopback interface is up.
func (t Test) NewHost(name string) *testns.NS {
	t.Helper()
	ns := t.NewNS(name)
	t.IP(ns, "link set lo up")
	return ns
}

// NewCgroup makes a cgroup. Call it before [NewKit], since a cgroup can be removed only after its agents have ended.
func (t Test) NewCgroup() *testns.Cgroup {
	t.Helper()
	cgroup, err := testns.NewCgroup()
	t.Must(err)
	t.closeAtEnd(cgroup.Close)
	return cgroup
}

// Exec runs a program in a namespace, and returns its output.
func (t Test) Exec(ns *testns.NS, program string, args ...string) string {
	t.Helper()
	out, err := ns.Output(t.lasting(), program, args...)
	t.Must(err)
	return out
}

// Sh runs shell commands in a namespace, and returns their output. Each must succeed.
func (t Test) Sh(ns *testns.NS, script string) string {
	t.Helper()
	return t.Exec(ns, "sh", "-ec", script)
}

// IP runs commands of ip(8) in a namespace, and returns their output. Spaces separate the arguments.
func (t Test) IP(ns *testns.NS, commands ...string) string {
	t.Helper()
	var out strings.Builder
	for _, command := range commands {
		out.WriteString(t.Exec(ns, "ip", strings.Fields(command)...))
	}
	return out.String()
}

// IPBatch is [Test.IP] with one process for all commands, so they follow each other at once. They can have no options.
func (t Test) IPBatch(ns *testns.NS, commands ...string) string {
	t.Helper()
	return t.Exec(ns, "ip", "-batch", t.File("ip", strings.Join(commands, "\n")+"\n"))
}

// EchoTCP starts an echo server on a port of each address.
func (t Test) EchoTCP(ns *testns.NS, port uint16, addrs ...netip.Addr) {
	t.Helper()
	for _, a := range addrs {
		server, err := ns.EchoTCP(netip.AddrPortFrom(a, port))
		t.Must(err)
		t.closeAtEnd(server.Close)
	}
}

// Echo is [Test.EchoTCP] for both TCP and UDP.
func (t Test) Echo(ns *testns.NS, port uint16, addrs ...netip.Addr) {
	t.Helper()
	t.EchoTCP(ns, port, addrs...)
	for _, a := range addrs {
		server, err := ns.EchoUDP(netip.AddrPortFrom(a, port))
		t.Must(err)
		t.closeAtEnd(server.Close)
	}
}

// Listen is [net.Listen] in a namespace. The caller may close the listener early.
func (t Test) Listen(ns *testns.NS, network, address string) (l net.Listener) {
	t.Helper()
	t.Must(ns.Do(func() (err error) {
		l, err = net.Listen(network, address)
		return err
	}))
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// Serve starts an HTTP server.
func (t Test) Serve(l net.Listener, handler http.HandlerFunc) {
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(l) }() // it ends with Close
	t.Cleanup(func() { _ = server.Close() })
}

// ServeDNS starts a DNS server in a namespace; see [testdns.Serve].
func (t Test) ServeDNS(ns *testns.NS, at netip.Addr, answer dns.HandlerFunc) {
	t.Helper()
	stop, err := testdns.Serve(ns, at, answer)
	t.Must(err)
	t.Cleanup(stop)
}
