package port

import (
	"crypto/x509"
	"net"
	"sync"
)

// conn is a TCP connection with a channel that says when it is closed.
type conn struct {
	net.Conn
	done chan struct{} // closed when the connection is closed
	end  func()
	// shown are the certificates of a peer of this cluster; nil for others. It is set before peers.add.
	shown []*x509.Certificate
	// offered are the ALPN names of a client.
	offered []string
}

func newConn(tcp net.Conn) *conn {
	done := make(chan struct{})
	return &conn{Conn: tcp, done: done, end: sync.OnceFunc(func() { close(done) })}
}

func (c *conn) Close() error {
	c.end()
	return c.Conn.Close()
}

// peers has the connections to and from authenticated peers, by their ids.
type peers struct {
	mu     sync.Mutex
	conns  map[string]map[*conn]struct{}
	closed bool
}

// add returns false if the port is closed.
func (p *peers) add(id string, c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	if p.conns == nil {
		p.conns = map[string]map[*conn]struct{}{}
	}
	if p.conns[id] == nil {
		p.conns[id] = map[*conn]struct{}{}
	}
	p.conns[id][c] = struct{}{}
	go func() {
		<-c.done
		p.remove(id, c)
	}()
	return true
}

func (p *peers) remove(id string, c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if delete(p.conns[id], c); len(p.conns[id]) == 0 {
		delete(p.conns, id)
	}
}

func (p *peers) drop(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns[id] {
		c.Close()
	}
}

// all returns the connections.
func (p *peers) all() (all []*conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conns := range p.conns {
		for c := range conns {
			all = append(all, c)
		}
	}
	return all
}

func (p *peers) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, conns := range p.conns {
		for c := range conns {
			c.Close()
		}
	}
}
