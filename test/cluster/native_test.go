package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

const native = "--routing-mode=native"

// Containers on nodes with native routing must connect without a tunnel, under the same policy. They must
// also reach nodes that use the tunnel.
func TestNativeRouting(t *testing.T) {
	w := found(t, native)
	n1 := w.nodes[0]
	n2, n3 := w.join("n2", native), w.join("n3")
	a, b, c := w.run(n1, "a"), w.run(n2, "b"), w.run(n3, "c")
	w.routes(n1, n2, true)
	w.routes(n2, n1, true)
	w.routes(n1, n3, false)
	all := []*container{a, b, c}
	for _, from := range all {
		for _, to := range all {
			w.speaks(from.name+" to "+to.name, from.NS, to.addrs...)
		}
	}
	w.speaks("a node to a container of another", n2.NS, a.addrs...)
	w.policy(n3, "only-a", `{"endpointSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "a"}}]}]}`)
	w.speaks("a, which may", a.NS, b.addrs...)
	w.Eventually("c, which may not", func(context.Context) error { return refused(c.NS, b.addrs...) })
	w.Eventually("a node, which may not", func(context.Context) error { return refused(n1.NS, b.addrs...) })
	w.policy(n3, "remote-nodes", `{"endpointSelector": {"matchLabels": {"app": "a"}}, "ingress": [{"fromEntities": ["remote-node"]}]}`)
	w.speaks("another node, which may", n2.NS, a.addrs...)

	stranger := w.AddMachine("stranger")
	for name, from := range map[string]*testcluster.Machine{"a stranger": stranger, "another node": n3} {
		t.Log(name)
		w.dropped(n1, "source of another node", func() error { return sendAs(from.NS, netip.AddrPortFrom(b.addrs[0], 0), a.addrs[0], n1.Addr) })
	}

	// Change the mode of one node after the other, while traffic runs.
	stop := w.talk(a, b)
	for _, m := range []*testcluster.Machine{n3, n2, n1} {
		mode := "tunnel"
		if m == n3 {
			mode = "native"
		}
		m.Agent.Stop()
		w.Start(m, "--routing-mode="+mode)
	}
	w.routes(n1, n2, false)
	w.routes(n2, n1, false)
	if longest := stop(); longest > 2*time.Second {
		t.Errorf("while the mode changed, nothing came for %s", longest)
	}
	w.speaks("after the change", a.NS, append(b.addrs, c.addrs...)...)
}

// A stranger must not get the rights of a client that has just connected, by using its address.
func TestStrangerAfterClient(t *testing.T) {
	t.Parallel()
	w := found(t, native)
	n1, n2 := w.nodes[0], w.join("n2", native)
	a, b := w.run(n1, "a"), w.run(n2, "b")
	w.routes(n1, n2, true)
	w.speaks("a to b", a.NS, b.addrs...)
	stranger := w.AddMachine("stranger")
	connect := func() error {
		d := net.Dialer{Timeout: 500 * time.Millisecond, LocalAddr: &net.TCPAddr{IP: a.addrs[0].AsSlice()}}
		conn, err := d.Dial("tcp", netip.AddrPortFrom(b.addrs[0], 80).String())
		if err != nil {
			return err
		}
		return conn.Close()
	}
	w.dropped(n2, "source of another node", func() error {
		if err := a.Do(connect); err != nil {
			return err
		}
		if err := doAs(stranger.NS, a.addrs[0], b.addrs[0], n2.Addr, connect); !errors.Is(err, context.DeadlineExceeded) && !os.IsTimeout(err) {
			return fmt.Errorf("the stranger's connection did not time out: %w", err)
		}
		return nil
	})
}

// A client that uses its port again for the next connection must have the same rights as with a new port, and
// lose them with the policy at once.
func TestPortsUsedAgain(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"native", "tunnel"} {
		t.Run(mode, func(t *testing.T) {
			w := found(t, "--routing-mode="+mode)
			n1, n2 := w.nodes[0], w.join("n2", "--routing-mode="+mode)
			a, b := w.run(n1, "a"), w.run(n2, "b")
			w.speaks("a to b", a.NS, b.addrs...)
			once := func() error { return connectFrom(a.NS, 50123, netip.AddrPortFrom(b.addrs[0], 80)) }
			for range 3 {
				w.Must(once())
			}
			allow := `{"endpointSelector": {"matchLabels": {"app": "b"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": %q}}]}]}`
			w.policy(n2, "only", fmt.Sprintf(allow, "nobody"))
			if err := once(); err == nil {
				t.Error("the same port connects, although the policy was removed")
			}
			w.policy(n2, "only", fmt.Sprintf(allow, "a"))
			if err := once(); err != nil {
				t.Errorf("after the policy allowed it again: %v", err)
			}
			w.Eventually("the flow record of the server's node", func(ctx context.Context) error {
				out, err := n2.Varve(ctx, "observe", "--protocol", "tcp", "--from-pod", "a", "--verdict", "FORWARDED", "-o", "json")
				var connections uint64
				for line := range strings.Lines(out) {
					var has struct {
						Flow struct {
							Count uint64 `json:"count,string"`
						}
					}
					err = errors.Join(err, json.Unmarshal([]byte(line), &has))
					connections += has.Flow.Count
				}
				if want := uint64(len(b.addrs) + 4); err == nil && connections < want {
					err = fmt.Errorf("%d connections, want at least %d", connections, want)
				}
				return err
			})
		})
	}
}

// connectFrom connects from a local port, and resets the connection.
func connectFrom(from *testns.NS, port int, to netip.AddrPort) error {
	return from.Do(func() error {
		d := net.Dialer{Timeout: time.Second, LocalAddr: &net.TCPAddr{Port: port}}
		conn, err := d.Dial("tcp", to.String())
		if err != nil {
			return err
		}
		return errors.Join(conn.(*net.TCPConn).SetLinger(0), conn.Close())
	})
}

// routes waits until a node has routes to another node's ranges, directly or through the tunnel.
func (w *testCluster) routes(from, to *testcluster.Machine, directly bool) {
	w.Helper()
	w.Eventually(from.Name+" to "+to.Name, func(ctx context.Context) error {
		out, err := from.NS.Output(ctx, "ip", "route")
		if has := strings.Contains(out, "via "+to.Addr.String()+" "); err == nil && has != directly {
			err = fmt.Errorf("directly: %v, want %v:\n%s", has, directly, out)
		}
		return err
	})
}

// talk sends datagrams from one container to another. The returned function stops it, and returns the longest
// time without an answer.
func (w *testCluster) talk(from, to *container) (stop func() time.Duration) {
	w.Helper()
	ctx, cancel := context.WithCancel(w.Context())
	longest := make(chan time.Duration, 1)
	go func() {
		most, last := time.Duration(0), time.Now()
		for ctx.Err() == nil {
			if from.ExchangeUDP(netip.AddrPortFrom(to.addrs[0], 80), 100*time.Millisecond) == nil {
				most, last = max(most, time.Since(last)), time.Now()
			}
		}
		longest <- max(most, time.Since(last))
	}()
	w.Cleanup(cancel)
	return func() time.Duration { cancel(); return <-longest }
}

// sendAs sends a datagram with a forged source address, through a node.
func sendAs(from *testns.NS, src netip.AddrPort, dst, via netip.Addr) error {
	return doAs(from, src.Addr(), dst, via, func() error {
		conn, err := net.DialUDP("udp", net.UDPAddrFromAddrPort(src), net.UDPAddrFromAddrPort(netip.AddrPortFrom(dst, 80)))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Write([]byte("x"))
		return err
	})
}

// doAs calls fn in a namespace that has another's address meanwhile, and a route to dst through a node.
func doAs(from *testns.NS, src, dst, via netip.Addr, fn func() error) (err error) {
	ip := func(args ...string) error {
		_, err := from.Output(context.Background(), "ip", args...)
		return err
	}
	address, route := []string{src.String() + "/32", "dev", "lo"}, []string{dst.String() + "/32", "via", via.String()}
	if err := errors.Join(ip(append([]string{"address", "replace"}, address...)...), ip(append([]string{"route", "replace"}, route...)...)); err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, ip(append([]string{"route", "del"}, route...)...), ip(append([]string{"address", "del"}, address...)...))
	}()
	return from.Do(fn)
}
