package port

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// maxAnonymous is how many connections without a client certificate may be open at once.
	maxAnonymous = 512
	// anonymousTimeout is how long such a connection may be open, for its handshake and for joining.
	anonymousTimeout = 20 * time.Second
)

// anonymousConns has the connections without a client certificate, the oldest first. If there are too many, the
// oldest one of the network with the most connections is closed. So a flood of unfinished handshakes closes
// only its own connections.
type anonymousConns struct {
	mu       sync.Mutex
	conns    []*anonymousConn
	networks map[netip.Prefix]*network
	closed   bool
}

type anonymousConn struct {
	*conn
	from  *network
	timer *time.Timer
}

// network has the connections from one network.
type network struct {
	prefix netip.Prefix
	conns  int
}

func (s *anonymousConns) add(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		c.Close()
		return
	}
	from := s.network(prefixOf(c.RemoteAddr(), 64))
	from.conns++
	s.conns = append(s.conns, &anonymousConn{c, from, time.AfterFunc(anonymousTimeout, func() { c.Close() })})
	if len(s.conns) > maxAnonymous {
		last := s.conns[0]
		for _, x := range s.conns {
			if x.from.conns > last.from.conns {
				last = x
			}
		}
		last.Close()
		s.forget(last.conn)
	}
}

func (s *anonymousConns) network(prefix netip.Prefix) *network {
	if s.networks == nil {
		s.networks = map[netip.Prefix]*network{}
	}
	if s.networks[prefix] == nil {
		s.networks[prefix] = &network{prefix: prefix}
	}
	return s.networks[prefix]
}

// remove removes a connection that was closed, or whose client has now shown a certificate.
func (s *anonymousConns) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forget(c)
}

func (s *anonymousConns) forget(c *conn) {
	i := slices.IndexFunc(s.conns, func(x *anonymousConn) bool { return x.conn == c })
	if i < 0 {
		return
	}
	x := s.conns[i]
	x.timer.Stop()
	if x.from.conns--; x.from.conns == 0 {
		delete(s.networks, x.from.prefix)
	}
	s.conns = slices.Delete(s.conns, i, i+1)
}

func (s *anonymousConns) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, c := range s.conns {
		c.Close()
	}
}

// prefixOf returns the network of an address, with at most the given number of bits. An attacker usually has
// a whole /64 of IPv6 addresses, or one IPv4 address.
func prefixOf(a net.Addr, bits int) netip.Prefix {
	tcp, ok := a.(*net.TCPAddr)
	if !ok {
		return netip.Prefix{}
	}
	addr := tcp.AddrPort().Addr().Unmap().WithZone("")
	prefix, _ := addr.Prefix(min(addr.BitLen(), bits)) // cannot fail, since bits is at most the address's length
	return prefix
}
