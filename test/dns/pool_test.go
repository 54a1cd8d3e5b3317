package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// afterTTL opens a connection to each address of short.domain.com, and returns when the TTL is over.
// meanwhile is called before that.
func (w *resolvers) afterTTL(meanwhile func()) (pool []net.Conn) {
	w.Helper()
	for i, a := range site(301) {
		w.resolves(w.other, w.kubeDNS.addr[i], "short.domain.com", site(301))
		conn := w.opens(w.client, w.kubeDNS.addr[i], a)
		w.Cleanup(func() { _ = conn.Close() })
		pool = append(pool, conn)
	}
	over := time.After((shortTTL + 2) * time.Second) // the kernel's expiry is rounded up
	meanwhile()
	<-over
	return pool
}

// connectsAgain checks that the old connections go on, and that only their container can open new ones.
func (w *resolvers) connectsAgain(pool []net.Conn) {
	w.Helper()
	for i, a := range site(301) {
		w.Must(testns.RoundTrip(pool[i], "still here", limit))
		if err := w.client.ExchangeTCP(addrPort(a), limit); err != nil {
			w.Fatalf("a second connection to %s: %v", a, err)
		}
		w.dropped(w.other, a)
	}
}

// agree waits until `policy verdict`, and `audit why` from the log, have an outcome.
func (w *resolvers) agree(to netip.Addr, outcome string) {
	w.Helper()
	w.Eventually("the answers about "+to.String(), func(context.Context) error {
		now, logged := w.verdict(to.String()), w.why(to.String(), "")
		if now.Allowed != (outcome == "allowed") || logged.Outcome != outcome {
			return fmt.Errorf("verdict allows it: %t, and why says %s; want %s", now.Allowed, logged.Outcome, outcome)
		}
		return nil
	})
}

// After the TTL an address stays open for a container until its last connection to it has ended.
func TestExpiry(t *testing.T) {
	t.Parallel()
	w := newResolvers(t, noTTLGrace)
	pool := w.afterTTL(func() {})
	w.connectsAgain(pool)
	w.apply("client.yaml", "443", "444", "8080", "443") // other rows, which still allow the name
	w.connectsAgain(pool)
	w.killProxy()
	w.proxyPID()
	w.connectsAgain(pool)
	for i, a := range site(301) {
		w.agree(a, "allowed")
		w.Must(pool[i].Close())
	}
	for _, a := range site(301) {
		w.agree(a, "denied")
		w.dropped(w.client, a)
	}
	w.equal()
}

// That needs neither the agent nor a timer of the proxy.
func TestExpiryWithoutProcesses(t *testing.T) {
	t.Parallel()
	w := newResolvers(t, noTTLGrace)
	proxy := w.proxyPID()
	defer func() { _ = unix.Kill(proxy, unix.SIGCONT) }()
	pool := w.afterTTL(func() {
		w.agent.Kill()
		w.Must(unix.Kill(proxy, unix.SIGSTOP))
	})
	w.connectsAgain(pool)
	for i, a := range site(301) {
		w.Must(pool[i].Close())
		w.closes(a)
	}
}

// closes waits until the client cannot connect to an address. It sends no datagram, whose flow would keep the
// address open.
func (w *resolvers) closes(a netip.Addr) {
	w.Helper()
	w.Eventually("the address closes", func(context.Context) error {
		if err := w.client.ExchangeTCP(addrPort(a), silence); !isTimeout(err) {
			return errors.Join(fmt.Errorf("a connection to %s is not dropped", a), err)
		}
		return nil
	})
}
