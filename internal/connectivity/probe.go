package connectivity

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/x/echoserver"
	"github.com/varve-net/varve/internal/x/timing"
)

// The code in probe*.go has what runs in the pods of the connectivity test: a server, and clients that try connections.

// ProbeKind says what a probe sends.
type ProbeKind string

// The kinds of probes.
const (
	TCP     ProbeKind = "tcp"     // full packets to a server of this package, and back
	UDP     ProbeKind = "udp"     // one datagram to it, and back
	Connect ProbeKind = "connect" // only the handshake of TCP, with any server
	DNS     ProbeKind = "dns"     // a query
)

// Probe is a connection to try.
type Probe struct {
	Kind ProbeKind `json:"kind"`
	// To is HOST:PORT. For DNS it may be empty, which means the servers in resolv.conf.
	To string `json:"to"`
	// Name is what to look up with DNS.
	Name string `json:"name,omitempty"`
	// Want is the name of the server that must answer TCP, or an address that Name must have.
	Want string `json:"want,omitempty"`
}

// ProbeRequest is the work of one client.
type ProbeRequest struct {
	Probes []Probe `json:"probes"`
	// Denied says that the probes must not reach their servers.
	Denied bool `json:"denied"`
	// Timeout limits each step of one attempt.
	Timeout time.Duration `json:"timeout_ns"`
	// Patience is how long a new Service or policy may take to act. Until then a probe is repeated.
	Patience time.Duration `json:"patience_ns"`
}

// ProbeOutcome is the result of a probe.
type ProbeOutcome struct {
	// Problem is empty if the probe did what the request expects.
	Problem string `json:"problem,omitempty"`
	// Seen is the client's address as the server saw it, for TCP.
	Seen netip.Addr `json:"seen,omitzero"`
}

const (
	// inARow is how many attempts in a row must agree, so that a path which works by chance does not pass.
	inARow = 3
	pause  = 100 * time.Millisecond
	// payloadBytes fills packets also on links with jumbo frames, and fits into the buffers of a socket.
	payloadBytes = 10 << 10
)

var errNotDenied = errors.New("the connection works, although the policy denies it")

// RunProbe tries all probes at once, and returns their outcomes in the same order.
func RunProbe(ctx context.Context, r ProbeRequest) []ProbeOutcome {
	outcomes := make([]ProbeOutcome, len(r.Probes))
	var running sync.WaitGroup
	for i, p := range r.Probes {
		running.Go(func() { outcomes[i] = r.await(ctx, p) })
	}
	running.Wait()
	return outcomes
}

// await repeats a probe until it does what is expected, or fails after the patience has ended.
func (r ProbeRequest) await(ctx context.Context, p Probe) ProbeOutcome {
	end := time.Now().Add(r.Patience)
	var last attempt
	for agreed := 0; agreed < inARow; {
		last = p.try(ctx, r.Timeout)
		err := last.against(r.Denied)
		switch {
		case ctx.Err() != nil:
			return ProbeOutcome{Problem: ctx.Err().Error()}
		case err == nil:
			agreed++
		case time.Now().After(end) || !timing.Sleep(ctx, pause):
			return ProbeOutcome{Problem: err.Error()}
		default:
			agreed = 0
		}
	}
	return ProbeOutcome{Seen: last.seen}
}

// attempt is what one connection did.
type attempt struct {
	reached bool // something came back from the server, if only the handshake
	seen    netip.Addr
	err     error
}

func (a attempt) against(denied bool) error {
	switch {
	case !denied:
		return a.err
	case a.reached:
		return errNotDenied
	}
	return nil
}

func (p Probe) try(ctx context.Context, timeout time.Duration) attempt {
	if p.Kind == DNS {
		err := p.lookUp(ctx, timeout)
		return attempt{reached: err == nil, err: err}
	}
	network := "tcp"
	if p.Kind == UDP {
		network = "udp"
	}
	dialer := net.Dialer{Timeout: timeout}
	c, err := dialer.DialContext(ctx, network, p.To)
	if err != nil {
		return attempt{err: plain(err)}
	}
	defer c.Close()
	switch p.Kind {
	case UDP:
		err = echoserver.RoundTrip(c, "varve", timeout)
		return attempt{reached: err == nil, err: plain(err)}
	case TCP:
		seen, err := p.exchange(c, timeout)
		return attempt{reached: true, seen: seen, err: err}
	}
	return attempt{reached: true}
}

// exchange reads the greeting of [ServeProbes], and sends full packets both ways.
func (p Probe) exchange(c net.Conn, timeout time.Duration) (netip.Addr, error) {
	if err := c.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return netip.Addr{}, err
	}
	const longestGreeting = 256
	greeting, err := bufio.NewReader(io.LimitReader(c, longestGreeting)).ReadString('\n')
	if err != nil {
		return netip.Addr{}, fmt.Errorf("connected, but then: %w", plain(err))
	}
	name, client, _ := strings.Cut(strings.TrimSpace(greeting), " ")
	seen, err := netip.ParseAddr(client)
	if err != nil || name != p.Want {
		return netip.Addr{}, fmt.Errorf("another server than %s answers: %q", p.Want, greeting)
	}
	if err := echoserver.RoundTrip(c, strings.Repeat("v", payloadBytes), timeout); err != nil {
		return seen, fmt.Errorf("small packets pass, but full ones do not (%w); check the MTU", plain(err))
	}
	return seen, nil
}

func (p Probe) lookUp(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resolver := net.Resolver{PreferGo: true}
	if p.To != "" {
		resolver.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, p.To)
		}
	}
	addresses, err := resolver.LookupHost(ctx, p.Name)
	if err != nil {
		return plain(err)
	}
	if !slices.Contains(addresses, p.Want) {
		return fmt.Errorf("%s has the addresses %v, not %s", p.Name, addresses, p.Want)
	}
	return nil
}

// plain takes the addresses out of an error, since the report names them.
func plain(err error) error {
	failure, ok := errors.AsType[net.Error](err)
	_, ofDNS := errors.AsType[*net.DNSError](err)
	operation, ofSocket := errors.AsType[*net.OpError](err)
	switch {
	case ok && failure.Timeout() && ofDNS:
		return errors.New("no DNS response")
	case ok && failure.Timeout():
		return errors.New("no answer")
	case ofSocket:
		return operation.Err
	}
	return err
}
