package probe

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"syscall"

	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/x/mark"
)

const (
	dnsPort  = 53
	httpPort = 80
)

// How a probe of a proxy can fail.
var (
	// errNoWay is returned if no packet comes back from the proxy's socket.
	errNoWay = errors.New("no packet gets through")
	// errNoAnswer is returned if the kernel accepts a connection, but the proxy does nothing with it.
	errNoAnswer = errors.New("no answer")
	// errNotLooped is returned if the host does not accept a packet at the loopback.
	errNotLooped = errors.New("packets from other nodes get lost")
)

// Namespace runs functions in the network namespace from which probes are sent.
type Namespace interface{ Do(func() error) error }

// askDNS probes the DNS proxy over TCP and UDP.
func askDNS(ctx context.Context, from Namespace, server netip.Addr) error {
	to := netip.AddrPortFrom(server, dnsPort)
	err := exchange(ctx, from, "tcp", to, append([]byte{0, byte(len(mark.DNSProbeQuery))}, mark.DNSProbeQuery...))
	if err != nil {
		return err
	}
	if err := exchange(ctx, from, "udp", to, []byte(mark.DNSProbeQuery)); err != nil {
		return fmt.Errorf("%w over UDP", errNoWay) // the proxy has just answered
	}
	return nil
}

// askHTTP probes the proxy for requests. It accepts the connection and resets it, because the server has no route.
func askHTTP(ctx context.Context, from Namespace, server netip.Addr) error {
	return exchange(ctx, from, "tcp", netip.AddrPortFrom(server, httpPort), nil)
}

// askLoopback sends a datagram the way by which packets of other nodes reach a proxy. It ends at a socket of the agent.
func askLoopback(ctx context.Context, from Namespace, server netip.Addr) error {
	config := net.ListenConfig{Control: hostnet.FreeBind}
	responder, err := config.ListenPacket(ctx, "udp", netip.AddrPortFrom(server, 0).String())
	if err != nil {
		return err
	}
	defer func() { _ = responder.Close() }() // only read from
	defer context.AfterFunc(ctx, func() { _ = responder.Close() })()
	message := []byte("varve")
	if err := from.Do(func() error {
		c, err := new(net.Dialer).DialContext(ctx, "udp", responder.LocalAddr().String())
		if err != nil {
			return err
		}
		_, err = c.Write(message)
		return errors.Join(err, c.Close())
	}); err != nil {
		return err
	}
	if _, _, err := responder.ReadFrom(message); err != nil {
		return errNotLooped
	}
	return nil
}

// exchange sends a message, and waits until an answer comes or the other side ends the connection.
func exchange(ctx context.Context, from Namespace, network string, to netip.AddrPort, message []byte) error {
	var c net.Conn
	err := from.Do(func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, network, to.String())
		return err
	})
	if isEnded(err) {
		return nil
	}
	if err != nil {
		return errNoWay
	}
	defer func() { _ = c.Close() }() // all is read
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	if len(message) > 0 {
		_, err = c.Write(message)
	}
	if err == nil {
		_, err = c.Read(make([]byte, 512))
	}
	if err != nil && !isEnded(err) {
		return errNoAnswer
	}
	return nil
}

// isEnded reports whether the other side has ended a connection that was open. A firewall's reset refuses it instead.
func isEnded(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
