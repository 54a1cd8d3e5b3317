package port

import (
	"context"
	"crypto/x509"
	"maps"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/mark"
)

// calls has the addresses to which the port has tried to connect, each with the time of the last attempt.
type calls struct {
	mu    sync.Mutex
	began map[netip.Addr]time.Time
	swept time.Time
}

// control is the Control of a dialer, which gets addresses after their names are resolved.
func (c *calls) control(network, address string, raw syscall.RawConn) error {
	to, err := netip.ParseAddrPort(address)
	if err == nil { // an empty host is the own machine
		c.note(to.Addr().Unmap().WithZone(""), time.Now())
	}
	return mark.Cluster(network, address, raw)
}

func (c *calls) note(addr netip.Addr, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.swept) > dialTime {
		maps.DeleteFunc(c.began, func(_ netip.Addr, at time.Time) bool { return now.Sub(at) > dialTime })
		c.swept = now
	}
	c.began[addr] = now
}

// Calls reports whether this node has just tried to reach a node of its own or of a connected cluster at an address.
func (p *Port) Calls(addr netip.Addr) bool {
	p.calls.mu.Lock()
	defer p.calls.mu.Unlock()
	return time.Since(p.calls.began[addr]) <= dialTime
}

// Identify returns the certificates of the server at an address, which has proved that it has their key. The caller
// must check who has issued them. The server learns nothing about this node.
func (p *Port) Identify(ctx context.Context, address string) ([]*x509.Certificate, error) {
	raw, secure, err := dial(ctx, address, API, trust.AnonymousClient(), mark.Cluster)
	if err != nil {
		return nil, err
	}
	defer raw.Close()
	return secure.ConnectionState().PeerCertificates, nil
}
