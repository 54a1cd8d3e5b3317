package owners

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/varve-net/varve/internal/echo"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/service/health"
)

const (
	// probeRound is the time between two probes of a machine that has not answered.
	probeRound = 100 * time.Millisecond
	// probeRounds is how many probes a machine must leave unanswered. Rounds are counted, not time: a pause of the
	// process that probes then uses up only one.
	probeRounds = 4
	// pingLead is how long a ping may take before a connection is tried too. Connections to a frozen agent stay in its
	// queue, and when that is full the kernel stops answering.
	pingLead = 20 * time.Millisecond
)

// probeMachine reports whether the kernel at "HOST:PORT" answers a ping, or accepts or refuses a connection. That needs
// no agent there. An answer to an earlier round counts too.
func probeMachine(ctx context.Context, address string, rounds int) bool {
	at, _ := netip.ParseAddrPort(address) // a name gets no ping
	socket, noPing := echo.Open()
	if noPing == nil {
		defer socket.Close()
	}
	var probes sync.WaitGroup
	defer probes.Wait()
	errAnswered := errors.New("answered")
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	for range rounds {
		if noPing == nil && at.IsValid() {
			probes.Go(func() {
				if _, err := socket.Ping(ctx, at.Addr()); err == nil {
					end(errAnswered)
				}
			})
		}
		probes.Go(func() {
			if timing.Sleep(ctx, pingLead) && knock(ctx, address) {
				end(errAnswered)
			}
		})
		if !timing.Sleep(ctx, probeRound) {
			break
		}
	}
	return errors.Is(context.Cause(ctx), errAnswered)
}

// knock reports whether a connection is accepted or refused.
func knock(ctx context.Context, address string) bool {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET)
	}
	_ = c.(*net.TCPConn).SetLinger(0) // without it, the socket only stays a minute longer
	c.Close()
	return true
}

// probeBackend reports whether a backend accepts a connection.
func probeBackend(ctx context.Context, backend netip.AddrPort) bool {
	return health.Probe(ctx, health.Target{Addr: backend}) == nil
}
