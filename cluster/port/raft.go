package port

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/cluster/trust"
)

// RaftAddress returns the address of a server for Raft, which includes its id. With the address alone, a
// machine that gets the address of another one would count as both.
func RaftAddress(id, hostPort string) raft.ServerAddress {
	return raft.ServerAddress(id + "@" + hostPort)
}

// SplitRaftAddress is the inverse of RaftAddress.
func SplitRaftAddress(a raft.ServerAddress) (id, hostPort string, err error) {
	id, hostPort, ok := strings.Cut(string(a), "@")
	if !ok || id == "" {
		return "", "", fmt.Errorf("address %q: is not ID@HOST:PORT", a)
	}
	return id, hostPort, nil
}

// Raft returns the stream layer for raft.NewNetworkTransport. self is the RaftAddress of this node. allow
// returns an error if this node may not exchange Raft messages with a server.
func (p *Port) Raft(self raft.ServerAddress, allow func(id string) error) raft.StreamLayer {
	return &streamLayer{Listener: FilterListener(p.Listener(Raft), allow), port: p, self: self, allow: allow}
}

type streamLayer struct {
	net.Listener
	port  *Port
	self  raft.ServerAddress
	allow func(id string) error
}

// Addr returns this node's address, which Raft sends to others.
func (s *streamLayer) Addr() net.Addr { return raftAddr(s.self) }

type raftAddr raft.ServerAddress

func (raftAddr) Network() string  { return "tcp" }
func (a raftAddr) String() string { return string(a) }

func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, hostPort, err := SplitRaftAddress(address)
	if err != nil {
		return nil, err
	}
	if err := s.allow(id); err != nil {
		return nil, fmt.Errorf("%s: %w", address, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := s.port.Dial(ctx, hostPort, Raft, id)
	if err != nil {
		return nil, err // not c: a nil *tls.Conn in a net.Conn is not nil
	}
	return c, nil
}

// FilterListener wraps a Port's Listener, and closes connections of peers for which allow returns an error.
func FilterListener(l net.Listener, allow func(id string) error) net.Listener {
	return &filteredListener{l, allow}
}

type filteredListener struct {
	net.Listener
	allow func(id string) error
}

func (l *filteredListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if err := l.check(c); err == nil {
			return c, nil
		}
		c.Close()
	}
}

func (l *filteredListener) check(c net.Conn) error {
	secure, ok := c.(*tls.Conn)
	if !ok {
		return errors.New("not a connection of a Port")
	}
	id, err := trust.IDOf(secure.ConnectionState().PeerCertificates[0])
	if err != nil {
		return err
	}
	return l.allow(id)
}
