package bpf

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/netfilter"
)

// border is a site that masquerades a, except towards outside4 and outside6.
type border struct {
	*site
	byPrograms bool
	wire       *os.File
	marks      int
}

// bothMasquerades runs fn with nftables and with the programs, for each family.
func bothMasquerades(t *testing.T, fn func(t *testing.T, b *border, v family)) {
	for name, byPrograms := range map[string]bool{"nftables": false, "programs": true} {
		t.Run(name, func(t *testing.T) {
			b := &border{site: newSite(t), byPrograms: byPrograms}
			b.wire = tap(t, b.out, unix.ETH_P_ALL, 0)
			var table netfilter.Config
			from := abi.MasqueradeByRules
			if byPrograms {
				table.ByPrograms = 1 << 16
				from = abi.MasqueradeFrom
			}
			ranges, _ := b.uplinks.Masquerade()
			for a, known := range map[netip.Addr]netip.Addr{b.a.v4: outside4, b.a.v6: outside6} {
				b.put(ranges, abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(a)}, from)
				b.put(ranges, abi.IPCacheLPMKey{PrefixLen: 128, Addr: abi.AddrFrom(known)}, abi.MasqueradeKeep)
				table.Masquerade = append(table.Masquerade, netfilter.Masquerade{
					From:   []netip.Prefix{netip.PrefixFrom(a, a.BitLen())},
					Except: []netip.Prefix{netip.PrefixFrom(known, a.BitLen())},
				})
			}
			b.addTable(t, table)
			families(t, func(t *testing.T, v family) { fn(t, b, v) })
		})
	}
}

// shown returns how many frames on the wire had the address of a, also in what they quote, since the last call.
func (b *border) shown(t *testing.T, v family) (count int) {
	t.Helper()
	b.marks++
	end := fmt.Sprintf("the end of part %d.", b.marks)
	for _, to := range []netip.Addr{v.outside, there[v.host.Is6()]} { // each has its own queue until its MAC is known
		sendText(t, dialFrom(t, b.ns, udp, netip.AddrPortFrom(here[to.Is6()], 0), netip.AddrPortFrom(to, 9)), end)
	}
	if err := b.wire.SetReadDeadline(time.Now().Add(wait)); err != nil {
		t.Fatal(err)
	}
	buffer := make([]byte, 1<<16)
	for ends := 0; ends < 2; {
		n, err := b.wire.Read(buffer)
		if err != nil {
			t.Fatal(err)
		}
		got := buffer[:n]
		if !bytes.Equal(got[6:12], b.link(t, "uplink").HardwareAddr) {
			continue
		}
		if bytes.Contains(got, v.of(b.a).AsSlice()) {
			count++
		}
		if bytes.Contains(got, []byte(end)) {
			ends++
		}
	}
	return count
}

var countedByRule = regexp.MustCompile(`counter packets (\d+)`)

// drops returns how many packets the programs and the rules have counted as not masqueraded.
func (b *border) drops(t *testing.T) uint64 {
	t.Helper()
	count := b.counters()[counterName(abi.NotMasqueraded, abi.Egress)]
	text, err := b.ns.Output(t.Context(), "nft", "list", "table", "inet", "varve")
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range countedByRule.FindAllStringSubmatch(text, -1) {
		var n uint64
		if _, err := fmt.Sscan(match[1], &n); err != nil {
			t.Fatal(err)
		}
		count += n
	}
	return count
}

// forget empties netfilter's connection tracking.
func (b *border) forget(t *testing.T) {
	t.Helper()
	do(t, b.ns, func() error { return netlink.ConntrackTableFlush(netlink.ConntrackTable) })
}

// sendMarked lets a raw socket of the host send the packet of f.
func (b *border) sendMarked(t *testing.T, mark int, f frame) {
	t.Helper()
	domain := unix.AF_INET6
	var to unix.Sockaddr = &unix.SockaddrInet6{Addr: f.dst.As16()}
	if f.dst.Is4() {
		domain = unix.AF_INET
		to = &unix.SockaddrInet4{Addr: f.dst.As4()}
	}
	do(t, b.ns, func() error {
		fd, err := unix.Socket(domain, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, mark); err != nil {
			return err
		}
		if err := unix.Sendto(fd, f.packet(), 0, to); err != nil && !errors.Is(err, unix.EPERM) { // a rule has dropped it
			return err
		}
		return nil
	})
}

// A packet whose flow is not known gets the node's address, or is dropped and counted.
func TestWireNoContainerAddressLeaves(t *testing.T) {
	bothMasquerades(t, func(t *testing.T, b *border, v family) {
		server := there[v.host.Is6()]
		fromPod := func(f frame) func() { return func() { send(t, b.pods[0], "a-pod", f) } }
		segment := func(port uint16, flags uint8) frame { return v.out(b.a, server, tcp, port, 80, flags) }
		message := func(kind uint8) frame { return v.echo(v.out(b.a, server, 0, 0, 0, 0), kind, 7) }
		for _, c := range []struct {
			name       string
			translates bool // the programs can give it the node's address
			send       func()
		}{
			{"FIN", true, fromPod(segment(1001, fin|ack))},
			{"RST", true, fromPod(segment(1002, rst))},
			{"SYN with ACK", true, fromPod(segment(1003, syn|ack))},
			{"FIN of a proxy", true, func() { b.sendMarked(t, abi.MarkFromProxy, segment(1004, fin|ack)) }},
			{"echo reply", false, fromPod(message(v.reply))},
			{"ICMP without a flow", false, fromPod(message(200))},
		} {
			b.shown(t, v)
			before := b.drops(t)
			c.send()
			if n := b.shown(t, v); n > 0 {
				t.Errorf("%s: %d frames have the container's address", c.name, n)
			}
			counted := b.drops(t) > before
			if translated := b.byPrograms && c.translates; counted == translated {
				t.Errorf("%s: a drop was counted: %v, want %v", c.name, counted, !translated)
			}
		}

		send(t, b.pods[0], "a-pod", v.out(b.a, server, udp, 1005, 53, 0))
		backend := listenIn(t, b.pods[0], netip.AddrPortFrom(v.of(b.a), 0))
		at := b.serve(t, abi.ScopeOutside, udp, balancer[server.Is6()], 53, abi.BackendHere, addressOf(backend))
		sendText(t, dialFrom(t, b.out, udp, netip.AddrPortFrom(server, 0), at), "query")
		client := expectText(t, backend, "query")
		b.testbed.forget()
		unreachable := message(map[bool]uint8{false: 3, true: 1}[server.Is6()])
		unreachable.payload = v.in(server, b.a, udp, 53, 1005, 0).packet()
		send(t, b.pods[0], "a-pod", unreachable)
		if _, err := backend.WriteToUDPAddrPort([]byte("response"), client); err != nil {
			t.Fatal(err)
		}
		if n := b.shown(t, v); n > 0 {
			t.Errorf("without their records, %d of an ICMP error and a service's reply have the container's address", n)
		}
	})
}

// Those who know a container's address, or that of its service, get its packets also if netfilter has lost the flow.
func TestWireRepliesPassMasquerade(t *testing.T) {
	bothMasquerades(t, func(t *testing.T, b *border, v family) {
		six := v.host.Is6()
		client := netip.AddrPortFrom(there[six], 0)
		var listener *net.TCPListener
		do(t, b.pods[0], func() (err error) {
			listener, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(v.of(b.a), 0)))
			return err
		})
		defer listener.Close()
		direct := netip.MustParseAddrPort(listener.Addr().String())
		service := b.serve(t, abi.ScopeOutside, tcp, balancer[six], 80, abi.BackendHere, direct)
		for _, c := range []struct {
			name string
			to   netip.AddrPort
		}{
			{"directly", direct},
			{"through a service", service},
		} {
			conn := dialFrom(t, b.out, tcp, client, c.to)
			accepted, err := listener.Accept()
			if err != nil {
				t.Fatal(err)
			}
			b.forget(t)
			if err := errors.Join(accepted.Close(), conn.SetReadDeadline(time.Now().Add(wait))); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("%s: the client gets %v, want the FIN", c.name, err)
			}
		}
		for name, sendOne := range map[string]func(){
			"to an exception":     func() { send(t, b.pods[0], "a-pod", v.out(b.a, v.outside, tcp, 1001, 80, rst)) },
			"answer of the proxy": func() { b.sendMarked(t, abi.MarkFromProxy|abi.MarkAnswers, v.out(b.a, there[six], tcp, 80, 1002, rst)) },
			"reset by the host":   func() { b.sendMarked(t, 0, v.out(b.a, there[six], tcp, 80, 1003, rst)) },
		} {
			b.shown(t, v)
			sendOne()
			if b.shown(t, v) == 0 {
				t.Errorf("%s: it is not on the wire", name)
			}
		}
		if n := b.drops(t); n > 0 {
			t.Errorf("%d packets were dropped", n)
		}
	})
}

// nftables translates a protocol without ports, and the programs drop it.
func TestWireMasqueradeWithoutPorts(t *testing.T) {
	bothMasquerades(t, func(t *testing.T, b *border, v family) {
		b.a.value.Flags = abi.EndpointPortless
		b.put(b.o.Endpoints, abi.EndpointKey{Ifindex: b.a.ifindex}, b.a.value)
		refused := counterName(abi.PortlessNAT, abi.Egress)
		before := b.counters()[refused]
		for to, want := range map[netip.Addr]int{there[v.host.Is6()]: 0, v.outside: 1} {
			b.shown(t, v)
			f := v.out(b.a, to, 253, 0, 0, 0) // for experiments, RFC 3692
			f.payload = make([]byte, 8)
			send(t, b.pods[0], "a-pod", f)
			if got := b.shown(t, v); got != want {
				t.Errorf("to %s: %d frames have the container's address, want %d", to, got, want)
			}
		}
		if counted := b.counters()[refused] > before; counted != b.byPrograms {
			t.Errorf("a drop was counted: %v, want %v", counted, b.byPrograms)
		}
	})
}
