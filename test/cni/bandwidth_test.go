package cni

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"
)

const (
	limit  = 16_000_000 // bits a second
	amount = 3 << 20    // bytes: 1.5 seconds
	// Do not count the allowed burst, and the data that is already in buffers when the receiver starts to
	// measure.
	leastTime = 1200 * time.Millisecond
)

// stream sends amount bytes from one container to another, and returns how long that took at the receiver.
func (r *runtime) stream(from, to container, address string) time.Duration {
	r.Helper()
	l := r.Listen(to.space, "tcp", net.JoinHostPort(address, "5001"))
	defer l.Close()
	sent := make(chan error, 1)
	go func() {
		c, err := from.space.DialTCP(r.Context(), netip.MustParseAddrPort(net.JoinHostPort(address, "5001")))
		if err == nil {
			_, err = c.Write(make([]byte, amount))
			err = errors.Join(err, c.Close())
		}
		sent <- err
	}()
	c, err := l.Accept()
	r.Must(err)
	defer c.Close()
	began := time.Now()
	n, err := io.Copy(io.Discard, c)
	took := time.Since(began)
	if err := errors.Join(err, <-sent); err != nil || n != amount {
		r.Fatalf("%d bytes arrived: %v", n, err)
	}
	r.Logf("%s to %s: %.1f Mbit/s", from.ContainerID, to.ContainerID, amount*8/took.Seconds()/1e6)
	return took
}

// A pod's bandwidth limits from the runtime must work in each direction separately, also after a restart of
// the agent, until somebody changes them.
func TestBandwidth(t *testing.T) {
	t.Parallel()
	r := newRuntime(t)
	free, slow := r.container("free", "free"), r.container("slow", "slow")
	fast := r.add(r.list, free)[0]
	limited := func(rates map[string]uint64) string {
		t.Helper()
		slow.CapabilityArgs = map[string]any{"bandwidth": rates}
		return r.add(r.list, slow)[0]
	}
	check := func(what, address string, sends, gets bool) {
		t.Helper()
		for _, c := range []struct {
			from, to container
			address  string
			limited  bool
		}{{slow, free, fast, sends}, {free, slow, address, gets}} {
			if took := r.stream(c.from, c.to, c.address); c.limited && took < leastTime {
				t.Errorf("%s: %s to %s took %s, want %s at least", what, c.from.ContainerID, c.to.ContainerID, took, leastTime)
			}
		}
	}
	burst := uint64(1<<32 - 1) // the value that containerd and CRI-O send
	address := limited(map[string]uint64{"ingressRate": limit, "ingressBurst": burst, "egressRate": limit, "egressBurst": burst})
	check("both", address, true, true)
	r.machine.Agent.Kill()
	r.Must(r.machine.Restart())
	check("after a restart", address, true, true)
	if out, err := r.machine.Varve(t.Context(), "endpoint", "get", "shop/slow"); err != nil || !strings.Contains(out, "16Mbit/s") {
		t.Errorf("%v, %s", err, out)
	}
	limited(map[string]uint64{"egressRate": limit})
	check("one", address, true, false)
	limited(nil)
	devices := func() string {
		t.Helper()
		out := r.Exec(slow.space, "tc", "qdisc")
		links := r.Exec(slow.space, "ip", "-o", "link")
		return out + links
	}
	if left := devices(); strings.Contains(left, "tbf") || strings.Contains(left, "in-eth0") {
		t.Errorf("without limits the container has\n%s", left)
	}
	limited(map[string]uint64{"ingressRate": limit})
	r.Must(r.DelNetworkList(t.Context(), r.list, slow.RuntimeConf))
	if left := devices(); strings.Contains(left, "eth0") {
		t.Errorf("DEL left\n%s", left)
	}
}
