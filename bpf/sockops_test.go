package bpf

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// fastNode is a node whose pods have accelerated sockets.
type fastNode struct {
	*node
	s *SockOps
}

// onFastNode calls fn in the accelerated cgroup. flags are those of both pods.
func onFastNode(t *testing.T, flags uint32, fn func(*fastNode)) {
	t.Helper()
	n := &fastNode{node: newNode(t)}
	var err error
	if n.s, err = n.o.LoadSockOps(); err != nil {
		t.Fatalf("%+v", err)
	}
	defer n.s.Close()
	cgroup, err := testns.NewCgroup()
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(n.o.DetachSockOps(), cgroup.Close()); err != nil {
			t.Error(err)
		}
	}()
	for range 2 { // a second call changes nothing
		if err := n.s.Attach(cgroup.Path()); err != nil {
			t.Fatal(err)
		}
	}
	for i, p := range []pod{n.a, n.b} {
		row := abi.Accelerated{Ifindex: p.ifindex, Flags: flags}
		do(t, n.pods[i], func() error {
			cookie, err := NetnsCookie()
			n.put(n.s.Containers(), cookie, row)
			return err
		})
		n.put(n.s.Containers(), abi.AcceleratedIfindex|uint64(p.ifindex), row)
	}
	if err := cgroup.Do(func() error { fn(n); return nil }); err != nil {
		t.Fatal(err)
	}
}

// connect opens a connection from a's pod to b's, or inside a's.
func (n *fastNode) connect(t *testing.T, network string, at netip.Addr, to *testns.NS) (client, server *net.TCPConn) {
	t.Helper()
	var l *net.TCPListener
	do(t, to, func() (err error) {
		l, err = net.ListenTCP(network, net.TCPAddrFromAddrPort(netip.AddrPortFrom(at, 0)))
		return err
	})
	defer l.Close()
	port := l.Addr().(*net.TCPAddr).AddrPort().Port()
	if at.IsUnspecified() {
		at = n.b.v4
	}
	c, err := dial(n.pods[0], netip.AddrPortFrom(at, port))
	if err != nil {
		t.Fatal(err)
	}
	if server, err = l.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	client = c.(*net.TCPConn)
	t.Cleanup(func() { client.Close(); server.Close() })
	for _, c := range []net.Conn{client, server} {
		if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
			t.Fatal(err)
		}
	}
	return client, server
}

// paths returns how much was sent on each path since the last call.
func (n *fastNode) paths(t *testing.T) [abi.PathMax]abi.CounterValue {
	t.Helper()
	all, err := n.s.Paths()
	if err != nil {
		t.Fatal(err)
	}
	for i := range abi.PathMax {
		n.put(n.s.collection.Maps["paths"], uint32(i), make([]abi.CounterValue, ebpf.MustPossibleCPU()))
	}
	return all
}

// judge sets the kind of this process's program, after one of its sockets was seen.
func (n *fastNode) judge(t *testing.T, kind abi.ProgramKind) {
	t.Helper()
	m := n.s.Programs()
	for _, k := range keys[abi.ProgramKey](n.testbed, m) {
		n.put(m, k, abi.ProgramValue{Kind: kind})
	}
}

// trust lets this process count as one that cannot call splice.
func (n *fastNode) trust(t *testing.T) {
	t.Helper()
	n.connect(t, "tcp4", n.b.v4, n.pods[1])
	n.judge(t, abi.ProgramReads)
}

// speak sends a word to the other side and reads it there.
func speak(t *testing.T, from, to net.Conn) {
	t.Helper()
	out, in := []byte("from socket to socket"), make([]byte, 21)
	if _, err := from.Write(out); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(to, in); err != nil {
		t.Fatal(err)
	}
	if string(in) != string(out) {
		t.Fatalf("sent %q, got %q", out, in)
	}
}

// TestSockOps: both directions of a connection go directly from socket to socket, between
// containers and inside one, as soon as the program is known not to call splice.
func TestSockOps(t *testing.T) {
	onFastNode(t, 0, func(n *fastNode) {
		for _, tt := range []struct {
			name, network string
			at            netip.Addr
			to            *testns.NS
		}{
			{"IPv4", "tcp4", n.b.v4, n.pods[1]},
			{"IPv6", "tcp6", n.b.v6, n.pods[1]},
			{"dual stack", "tcp", netip.IPv6Unspecified(), n.pods[1]},
			{"loopback", "tcp4", netip.MustParseAddr("127.0.0.1"), n.pods[0]},
		} {
			t.Run(tt.name, func(t *testing.T) {
				n.trust(t)
				client, server := n.connect(t, tt.network, tt.at, tt.to)
				n.judge(t, abi.ProgramNew)
				speak(t, client, server)
				speak(t, server, client)
				if p := n.paths(t); p[abi.PathSocket].Packets != 0 || p[abi.PathSplices].Packets != 2 {
					t.Errorf("the program was not checked yet, and messages went %v", p)
				}
				n.judge(t, abi.ProgramReads)
				before := n.counters()["forwarded egress"]
				for range 3 {
					speak(t, client, server)
					speak(t, server, client)
				}
				if p := n.paths(t); p[abi.PathSocket] != (abi.CounterValue{Packets: 6, Bytes: 6 * 21}) {
					t.Errorf("messages went %v", p)
				}
				if counted := n.counters()["forwarded egress"] - before; tt.to != n.pods[0] && counted < 6 {
					t.Errorf("%d messages were counted, want 6", counted)
				}
			})
		}
	})
}

// TestSockOpsMany: if a client opens very many connections at once, the later ones are not
// accelerated. Soon after, new ones are accelerated again.
func TestSockOpsMany(t *testing.T) {
	onFastNode(t, abi.AcceleratedAlways, func(n *fastNode) {
		counts := n.s.collection.Maps["opened"]
		for _, to := range []struct {
			ns *testns.NS
			at netip.Addr
		}{{n.pods[1], n.b.v4}, {n.pods[0], netip.MustParseAddr("127.0.0.1")}} {
			var l net.Listener
			do(t, to.ns, func() (err error) {
				l, err = net.Listen("tcp4", netip.AddrPortFrom(to.at, 0).String())
				return err
			})
			defer l.Close()
			fast := func() bool {
				t.Helper()
				client, err := dial(n.pods[0], netip.MustParseAddrPort(l.Addr().String()))
				if err != nil {
					t.Fatal(err)
				}
				defer client.Close()
				server, err := l.Accept()
				if err != nil {
					t.Fatal(err)
				}
				defer server.Close()
				n.paths(t)
				for range 2 {
					speak(t, client, server)
					speak(t, server, client)
				}
				return n.paths(t)[abi.PathSocket].Packets > 0
			}
			if !fast() {
				t.Errorf("%s: the first connection is not accelerated", to.at)
			}
			// Pretend that there were many. The moment may pass before the next one opens, so try again.
			for began := time.Now(); ; {
				for _, key := range keys[[48]byte](n.testbed, counts) {
					var opened struct{ Moment, Count uint32 }
					if err := counts.Lookup(key, &opened); err != nil {
						t.Fatal(err)
					}
					var now unix.Timespec
					if err := unix.ClockGettime(unix.CLOCK_MONOTONIC_COARSE, &now); err != nil {
						t.Fatal(err)
					}
					opened.Moment, opened.Count = uint32(now.Nano()>>26), 64
					n.put(counts, key, opened)
				}
				if !fast() {
					break
				}
				if time.Since(began) > patience {
					t.Fatalf("%s: after very many connections, the next one is accelerated", to.at)
				}
			}
			time.Sleep(2 << 26) // nanoseconds: the moment has passed
			if !fast() {
				t.Errorf("%s: a connection is not accelerated because of others that were opened long before", to.at)
			}
		}
	})
}

// TestSockOpsSplice: a program that reads with splice(2) gets all data, and so does one
// with blocking sockets.
func TestSockOpsSplice(t *testing.T) {
	onFastNode(t, 0, func(n *fastNode) {
		n.trust(t)
		client, server := n.connect(t, "tcp4", n.b.v4, n.pods[1])
		n.judge(t, abi.ProgramSplices)
		echoed := make(chan error, 1)
		go func() { _, err := io.Copy(server, server); echoed <- err }()
		for range 3 {
			speak(t, client, client)
		}
		if err := errors.Join(client.CloseWrite(), <-echoed); err != nil {
			t.Error(err)
		}
		client, server = n.connect(t, "tcp4", n.b.v4, n.pods[1])
		speak(t, client, server)
		if p := n.paths(t); p[abi.PathSocket].Packets != 0 {
			t.Errorf("messages went %v", p)
		}

		n.judge(t, abi.ProgramReads)
		client, server = n.connect(t, "tcp4", n.b.v4, n.pods[1])
		f, err := server.File()
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := unix.SetNonblock(int(f.Fd()), false); err != nil {
			t.Fatal(err)
		}
		speak(t, client, fileConn{f, server})
		if p := n.paths(t); p[abi.PathBlocks].Packets != 1 {
			t.Errorf("the receiving socket blocks, and messages went %v", p)
		}
	})
}

// TestSockOpsPolicy: if a changed policy still allows a connection, it stays accelerated.
// If policy denies it, it stops, and continues when it is allowed again.
func TestSockOpsPolicy(t *testing.T) {
	onFastNode(t, abi.AcceleratedAlways, func(n *fastNode) {
		families(t, func(t *testing.T, v family) {
			client, server := n.connect(t, "tcp", v.of(n.b), n.pods[1])
			speak(t, client, server)
			n.enforce(&n.b, abi.Ingress, row{class: abi.ClassPod, proto: tcp, verdict: abi.VerdictAllow})
			speak(t, client, server)
			speak(t, server, client)
			if p := n.paths(t); p[abi.PathSocket].Packets != 3 {
				t.Errorf("policy allows the connection, and messages went %v", p)
			}
			n.enforce(&n.b, abi.Ingress)
			for _, way := range [][2]net.Conn{{client, server}, {server, client}} {
				if _, err := way[0].Write([]byte("x")); err != nil {
					t.Fatal(err)
				}
				if err := way[1].SetReadDeadline(time.Now().Add(silence)); err != nil {
					t.Fatal(err)
				}
				if _, err := way[1].Read(make([]byte, 1)); !os.IsTimeout(err) {
					t.Errorf("policy denies the connection, and reading gives %v", err)
				}
				if err := way[1].SetReadDeadline(time.Now().Add(patience)); err != nil {
					t.Fatal(err)
				}
			}
			if n.counters()["policy revoked ingress"] == 0 {
				t.Errorf("no drop was counted: %v", n.counters())
			}
			n.policy(&n.b, abi.Ingress, false)
			for _, to := range []net.Conn{server, client} {
				if _, err := io.ReadFull(to, make([]byte, 1)); err != nil {
					t.Errorf("policy allows the connection again: %v", err)
				}
			}
			n.paths(t)
			speak(t, client, server)
			speak(t, server, client)
			if p := n.paths(t); p[abi.PathSocket].Packets != 2 {
				t.Errorf("policy allows the connection again, and messages went %v", p)
			}
		})
	})
}

// TestSockOpsRequests: when the port of an open connection gets rules for requests, the
// connection cannot bypass them.
func TestSockOpsRequests(t *testing.T) {
	onFastNode(t, abi.AcceleratedAlways, func(n *fastNode) {
		client, server := n.connect(t, "tcp4", n.b.v4, n.pods[1])
		speak(t, client, server)
		n.l7(&n.b, abi.Ingress, row{class: abi.ClassPod, proto: tcp, verdict: abi.VerdictAllow})
		if _, err := client.Write([]byte("GET /secret")); err != nil {
			t.Fatal(err)
		}
		if err := server.SetReadDeadline(time.Now().Add(silence)); err != nil {
			t.Fatal(err)
		}
		if got, err := server.Read(make([]byte, 11)); err == nil {
			t.Errorf("%d bytes bypassed the proxy", got)
		}
	})
}

// TestSockOpsFormerOwner: a disconnected container cannot send on a connection of the
// container that has its address now.
func TestSockOpsFormerOwner(t *testing.T) {
	onFastNode(t, abi.AcceleratedAlways, func(n *fastNode) {
		client, server := n.connect(t, "tcp4", n.b.v4, n.pods[1])
		speak(t, client, server)
		for _, c := range []net.Conn{client, server} {
			for _, key := range keys[abi.CT4Key](n.testbed, n.o.CT4) {
				var flow abi.CTValue
				if err := n.o.CT4.Lookup(key, &flow); err != nil {
					t.Fatal(err)
				}
				for i := range flow.Side {
					if flow.Side[i].Ifindex == n.a.ifindex {
						flow.Side[i].Ifindex = 1 << 20
					}
				}
				n.put(n.o.CT4, key, flow)
			}
			n.o.BumpAllGenerations() // as whoever gives an address to another container
			n.paths(t)
			if _, err := c.Write([]byte("x")); err != nil {
				t.Fatal(err)
			}
			if p := n.paths(t); p[abi.PathSocket].Packets != 0 {
				t.Errorf("messages went %v", p)
			}
		}
	})
}

// TestSockOpsSlowReceiver: if the receiver does not read, the sender has to wait, and
// nothing is lost.
func TestSockOpsSlowReceiver(t *testing.T) {
	onFastNode(t, abi.AcceleratedAlways, func(n *fastNode) {
		client, server := n.connect(t, "tcp4", n.b.v4, n.pods[1])
		var sent []byte
		for held := false; !held; {
			piece := make([]byte, 1<<20)
			for i := range piece {
				piece[i] = byte(i>>8*i + len(sent))
			}
			if err := client.SetWriteDeadline(time.Now().Add(time.Second)); err != nil {
				t.Fatal(err)
			}
			taken, err := client.Write(piece)
			sent = append(sent, piece[:taken]...)
			if err != nil && !os.IsTimeout(err) {
				t.Fatal(err)
			}
			if len(sent) > 16<<20 {
				t.Fatalf("the receiver reads nothing, but the sender could send %d bytes", len(sent))
			}
			p, listed := n.s.Paths()
			if listed != nil {
				t.Fatal(listed)
			}
			held = err != nil && p[abi.PathFull].Packets > 0 // otherwise the machine is slow
		}
		if err := errors.Join(client.SetWriteDeadline(time.Now().Add(patience)), client.CloseWrite()); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(plain{server}); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("%d bytes were sent, %d arrived: %v", len(sent), len(got), err)
		}
	})
}

// plain hides from io.Copy that it could use splice.
type plain struct{ io.Reader }

// fileConn reads from a socket as a file, which blocks.
type fileConn struct {
	io.Reader
	net.Conn
}

func (c fileConn) Read(b []byte) (int, error) { return c.Reader.Read(b) }

// TestSockOpsBytes: two processes write pieces of any size, and each ends in its own way.
// The other one must read exactly these bytes: all of them after an orderly end, otherwise
// the beginning.
func TestSockOpsBytes(t *testing.T) {
	onFastNode(t, abi.AcceleratedAlways, func(n *fastNode) {
		rapid.Check(t, func(r *rapid.T) {
			at, to := n.b.v4, n.pods[1]
			if rapid.Bool().Draw(r, "within") {
				at, to = n.a.v4, n.pods[0]
			}
			client, server := n.connect(t, "tcp", at, to)
			defer client.Close()
			defer server.Close()
			ends := [2]*net.TCPConn{client, server}
			var killed atomic.Bool
			var written [2][]byte
			var read [2][]byte
			var failed [2]error
			var wg sync.WaitGroup
			for i, c := range ends {
				sizes := rapid.SliceOfN(rapid.OneOf(rapid.IntRange(1, 100), rapid.IntRange(1, 300_000)), 0, 12).Draw(r, "sizes")
				kill := rapid.IntRange(0, 5).Draw(r, "kill") == 0
				pause := rapid.IntRange(0, 3).Draw(r, "pause") == 0
				written[i] = nil
				wg.Go(func() {
					for k, size := range sizes {
						piece := make([]byte, size)
						for j := range piece {
							piece[j] = byte(j*7 + k + i)
						}
						took, err := c.Write(piece)
						written[i] = append(written[i], piece[:took]...)
						if err != nil {
							break
						}
						if pause {
							runtime.Gosched()
						}
					}
					if kill {
						killed.Store(true)
						_ = errors.Join(c.SetLinger(0), c.Close())
						return
					}
					_ = c.CloseWrite() // a killed process has closed it
				})
				wg.Go(func() { read[i], failed[i] = io.ReadAll(plain{c}) })
			}
			wg.Wait()
			for i := range ends {
				got, sent := read[i], written[1-i]
				if killed.Load() && len(got) <= len(sent) {
					sent = sent[:len(got)]
				} else if failed[i] != nil {
					r.Fatalf("side %d: %v", i, failed[i])
				}
				if !bytes.Equal(got, sent) {
					r.Fatalf("side %d got %d bytes and read %d, or different ones", i, len(written[1-i]), len(got))
				}
			}
		})
		if p := n.paths(t); p[abi.PathSocket].Packets == 0 {
			t.Errorf("messages went %v", p)
		}
	})
}
