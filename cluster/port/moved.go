package port

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/trust"
)

// headStart is how long a node's known address is tried alone. The old address of a node that has moved usually does
// not answer at all.
const headStart = 250 * time.Millisecond

// sightings has further addresses of nodes, by their ids (ADR 68). A wrong one does no harm, since a node must prove
// its id in the handshake.
type sightings struct {
	hosts   sync.Map // the host from which a node has last connected
	located sync.Map // "HOST:PORT" at which [Port.Locate] has last found it
}

// connected notes that an authenticated peer has connected from an address.
func (s *sightings) connected(id string, from net.Addr) {
	if host, _, err := net.SplitHostPort(from.String()); err == nil {
		s.hosts.Store(id, host)
	}
}

// addresses returns the known address of a node, followed by others at which it may be.
func (s *sightings) addresses(id, known string) []string {
	all := []string{known}
	add := func(address string) {
		if !slices.Contains(all, address) {
			all = append(all, address)
		}
	}
	if v, ok := s.located.Load(id); ok {
		address, _ := v.(string)
		add(address)
	}
	if v, ok := s.hosts.Load(id); ok {
		host, _ := v.(string)
		_, number, _ := net.SplitHostPort(known) // a node without an address has none
		add(net.JoinHostPort(host, cmp.Or(number, trust.Port)))
	}
	return all
}

// Locate asks which node of the cluster is at an address, "HOST:PORT". From then on [Port.Dial] looks for that node
// there too.
func (p *Port) Locate(ctx context.Context, address string) error {
	c, err := p.Dial(ctx, address, API, "")
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	id, err := trust.IDOf(c.ConnectionState().PeerCertificates[0])
	if err == nil {
		p.sightings.located.Store(id, address)
	}
	return err
}

// dialAny returns the first connection that succeeds. It starts with the next address when one fails or has had its
// headStart. The error is that of the first address.
func dialAny(ctx context.Context, addresses []string, dial func(context.Context, string) (*tls.Conn, error)) (*tls.Conn, error) {
	if len(addresses) == 1 {
		return dial(ctx, addresses[0])
	}
	ctx, cancel := context.WithCancel(ctx)
	var known, other *tls.Conn
	var knownErr error
	var attempts sync.WaitGroup
	knownDone := make(chan struct{})
	attempts.Go(func() {
		defer close(knownDone)
		known, knownErr = dial(ctx, addresses[0])
		if knownErr == nil {
			cancel()
		}
	})
	select {
	case <-knownDone:
	case <-time.After(headStart):
	}
	if ctx.Err() == nil {
		other, _ = dialAny(ctx, addresses[1:], dial) // the caller gets the error of the known address
		if other != nil {
			cancel()
		}
	}
	attempts.Wait()
	cancel()
	if knownErr != nil && other != nil {
		return other, nil
	}
	if other != nil {
		_ = other.Close()
	}
	return known, knownErr
}
